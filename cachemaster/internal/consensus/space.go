package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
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
	// A disk is nearly full with less than one part in lowShare free, and less than lowBytes. A worker
	// on the same disk leaves more.
	lowShare = 50
	lowBytes = 256 << 20
	// spaceInterval is how often the disk is checked.
	spaceInterval = 2 * time.Second
)

// reserveSpace preallocates space in the master's files until ctx ends, and notes whether
// the disk is nearly full.
func (n *Node) reserveSpace(ctx context.Context, c await.Clock) {
	for {
		for _, name := range append([]string{logFile}, n.deps.FSMFiles...) {
			if err := preallocate(filepath.Join(n.deps.Dir, name)); err != nil {
				n.deps.Log.LogAttrs(ctx, slog.LevelDebug, "reserve disk space for the master", slog.Any("error", err))
			}
		}
		if now := n.measureShortage(); n.shortage.Swap(now) < now {
			fault, _ := n.DiskFault()
			n.deps.Log.LogAttrs(ctx, slog.LevelWarn, "free space for the master", slog.String("reason", fault))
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

// space returns the bytes that df shows as available, and the size of the file system.
func (n *Node) space() (available, size int64) {
	var st unix.Statfs_t
	if err := unix.Statfs(n.deps.Dir, &st); err != nil || st.Blocks == 0 {
		return math.MaxInt64, 0 // whoever writes will find out
	}
	return int64(st.Bavail) * st.Bsize, int64(st.Blocks) * st.Bsize
}

func (n *Node) measureShortage() uint32 {
	switch available, size := n.space(); {
	case n.diskFull():
		return full
	case available < min(size/lowShare, lowBytes):
		return nearlyFull
	default:
		return 0
	}
}

// diskFull reports whether this process can write next to nothing more. Root may use some of
// the blocks that are free and not available; only an allocation tells how many.
func (n *Node) diskFull() bool {
	if available, _ := n.space(); available >= minFreeBytes {
		return false
	}
	n.allocating.Lock()
	defer n.allocating.Unlock()
	f, err := os.OpenFile(n.deps.Dir, os.O_WRONLY|unix.O_TMPFILE, 0o600)
	if err != nil {
		return true
	}
	defer f.Close()
	return unix.Fallocate(int(f.Fd()), 0, 0, minFreeBytes) != nil
}

// CheckSpace returns an error while the disk is full.
func (n *Node) CheckSpace() error {
	if !n.diskFull() {
		return nil
	}
	kind := errs.Unavailable // which clients retry: another master will lead
	if n.Alone() {
		kind = errs.NoSpace
	}
	return errs.E(kind, "", "", fmt.Errorf("the disk of master %s is full, so that nothing can be changed; reads continue", n.id)).
		WithHint("free space on the file system of " + n.deps.Dir)
}

// mayCreateWAL keeps the write-ahead log from taking the last free space.
func (n *Node) mayCreateWAL() bool {
	return n.deps.WALAllowed != nil && n.deps.WALAllowed() && n.measureShortage() == 0
}
