package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"millrace/cachemaster/internal/await"
	"millrace/internal/errs"
)

// A master that cannot persist its Raft term cannot lead, and then reads stop. So its files
// reserve disk space while there is some. When others fill the disk, changes that users ask
// for are refused, and reads go on.

const (
	// reservedBytes is preallocated for each file, and at most reservedShare of a small file system.
	reservedBytes = 16 << 20
	reservedShare = 1.0 / 64
	// minFreeBytes is the free space below which a disk counts as full.
	minFreeBytes = 1 << 20
	// spaceInterval is how often the disk is checked.
	spaceInterval = 2 * time.Second
	// handOverPause is the least time between two hand-overs for a full disk: all disks may be full.
	handOverPause = 5 * time.Minute
)

// reserveSpace preallocates space in the master's files until ctx ends, and lets another
// master lead while this one's disk is full.
func (n *Node) reserveSpace(ctx context.Context, c await.Clock) {
	var handed time.Time
	for {
		for _, name := range append([]string{logFile}, n.deps.FSMFiles...) {
			if err := preallocate(filepath.Join(n.deps.Dir, name)); err != nil {
				n.deps.Log.LogAttrs(ctx, slog.LevelDebug, "reserve disk space for the master", slog.Any("error", err))
			}
		}
		if n.LeaderID() == n.id && !n.Alone() && diskFull(n.deps.Dir) && c.Now().Sub(handed) > handOverPause {
			handed = c.Now()
			n.deps.Log.LogAttrs(ctx, slog.LevelWarn, "the disk is full: another master is to lead", slog.String("dir", n.deps.Dir))
			n.HandOver()
		}
		if await.Sleep(ctx, c, spaceInterval) != nil {
			return
		}
	}
}

// preallocate allocates the blocks of a file, which is sparse where it grew.
func preallocate(name string) error {
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	var st unix.Statfs_t
	fi, err := f.Stat()
	if err = errors.Join(err, unix.Fstatfs(int(f.Fd()), &st)); err == nil {
		size := int64(reservedShare * float64(st.Blocks) * float64(st.Bsize))
		if size >= reservedBytes {
			size = max(fi.Size(), reservedBytes)
		}
		err = unix.Fallocate(int(f.Fd()), 0, 0, size)
	}
	return errors.Join(err, f.Close())
}

// diskFull reports whether this process can write next to nothing more to a file
// system. Root may use the reserved blocks.
func diskFull(dir string) bool {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return false // whoever writes will find out
	}
	free := st.Bavail
	if os.Geteuid() == 0 {
		free = st.Bfree
	}
	return free*uint64(st.Bsize) < minFreeBytes
}

// CheckSpace returns an error while the disk is full.
func (n *Node) CheckSpace() error {
	if !diskFull(n.deps.Dir) {
		return nil
	}
	kind := errs.Unavailable // which clients retry: another master will lead
	if n.Alone() {
		kind = errs.NoSpace
	}
	return errs.E(kind, "", "", fmt.Errorf("the disk of master %s is full, so that nothing can be changed; reads go on", n.id)).
		WithHint("free space on the file system of " + n.deps.Dir)
}
