package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/fuse"
	"millrace/internal/daemon"
	"millrace/internal/text"
	"millrace/launch"
	"millrace/tier"
)

// cacheFS is the type of a file system, and how well it suits a cache.
type cacheFS struct {
	name     string
	drawback string // why it does not suit a cache; empty if it does
}

// cacheFSOf identifies a file system by its statfs(2) magic number.
func cacheFSOf(magic int64) cacheFS {
	const stacked = "it is a stacked file system, which FUSE passthrough does not support: all reads are copied"
	const remote = "it is not local: a cache on it is no faster than what it caches"
	const ecryptfs, fuseFS = 0xf15f, 0x65735546
	switch magic {
	case unix.OVERLAYFS_SUPER_MAGIC:
		return cacheFS{"overlayfs", stacked}
	case ecryptfs:
		return cacheFS{"ecryptfs", stacked}
	case fuseFS:
		return cacheFS{"a FUSE file system", stacked}
	case unix.NFS_SUPER_MAGIC:
		return cacheFS{"NFS", remote}
	case unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC:
		return cacheFS{"SMB", remote}
	case unix.CEPH_SUPER_MAGIC:
		return cacheFS{"CephFS", remote}
	case unix.V9FS_MAGIC:
		return cacheFS{"9p", remote}
	case unix.EXT4_SUPER_MAGIC:
		return cacheFS{name: "ext4"}
	case unix.XFS_SUPER_MAGIC:
		return cacheFS{name: "xfs"}
	case unix.BTRFS_SUPER_MAGIC:
		return cacheFS{name: "btrfs"}
	case unix.TMPFS_MAGIC:
		return cacheFS{name: "tmpfs"}
	default:
		return cacheFS{name: fmt.Sprintf("file system %#x", magic)}
	}
}

// checkCaches checks the configured cache directories. It returns them, except for those
// that belong to a worker of another user.
func (s *section) checkCaches(ctx context.Context, workers []client.WorkerStatus) (own []tier.Config) {
	for _, c := range s.Settings.Worker.Tiers {
		if errors.Is(accessCache(c.Dir), fs.ErrPermission) && usedHere(ctx, c.Dir, workers) {
			s.OK("cache "+c.Dir, "not checked: the worker that uses it runs as another user")
			continue
		}
		s.checkCache(c)
		own = append(own, c)
	}
	return own
}

// accessCache returns nil if this user can use a cache directory, or make it.
func accessCache(dir string) error {
	return unix.Access(launch.ExistingParent(dir), unix.R_OK|unix.W_OK|unix.X_OK)
}

// usedHere reports whether a running worker of this host has a cache in dir or, as those
// of `up --num-workers` do, right below it.
func usedHere(ctx context.Context, dir string, workers []client.WorkerStatus) bool {
	dir = filepath.Clean(dir)
	in := func(t client.TierStatus) bool { return filepath.Clean(t.Dir) == dir || filepath.Dir(t.Dir) == dir }
	return slices.ContainsFunc(workers, func(w client.WorkerStatus) bool {
		if w.State != "live" && w.State != "draining" || !slices.ContainsFunc(w.Tiers, in) {
			return false
		}
		way, err := daemon.FindWay(ctx, w.Address)
		return err == nil && way.Here()
	})
}

func (s *section) checkCache(c tier.Config) {
	check := "cache " + c.Dir
	if place, ok := fuse.Lookup(c.Dir); ok {
		s.Problem(check, "it is below the mount of Millrace on "+place.MountPoint, "choose a directory on a local disk")
		return
	}
	there := launch.ExistingParent(c.Dir)
	if err := accessCache(c.Dir); err != nil {
		s.Problem(check, fmt.Sprintf("this user may not use %s: %v", there, err), "run the doctor as the worker's user, or change the directory's owner")
		return
	}
	if fi, err := os.Stat(c.Dir); err == nil && !fi.IsDir() {
		s.Problem(check, "it is not a directory", "name a directory")
		return
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.Problem(check, err.Error(), "check the disk and its file system")
		return
	}
	var st unix.Statfs_t
	if err := unix.Statfs(there, &st); err != nil {
		s.Problem(check, err.Error(), "check the disk and its file system")
		return
	}
	kind := cacheFSOf(st.Type)
	total, free := int64(st.Blocks)*st.Bsize, int64(st.Bavail)*st.Bsize
	detail := fmt.Sprintf("%s, %s of %s free, may take %s", kind.name, text.Size(free), text.Size(total), text.Size(int64(c.Capacity)))
	switch most := int64(float64(total) * (1 - c.FreeShare)); {
	case st.Flags&unix.ST_RDONLY != 0:
		s.Problem(check, detail+"; it is mounted read-only", "remount it read-write; the kernel log may say why it is read-only")
	case kind.drawback != "":
		s.Warn(check, detail+"; "+kind.drawback, "choose a directory on ext4 or xfs on a local disk (in a container: a volume)")
	case int64(c.Capacity) > most:
		s.Warn(check, fmt.Sprintf("%s, which is more than the %s that may be taken with a free share of %.0f %%", detail, text.Size(most), 100*c.FreeShare),
			"give it a smaller capacity, or a file system of its own")
	case st.Files > 0 && st.Ffree < st.Files/20:
		s.Warn(check, fmt.Sprintf("%s; only %d of %d inodes are free", detail, st.Ffree, st.Files), "recreate the file system with more inodes (mkfs.ext4 -i 16384)")
	default:
		s.OK(check, "%s", detail)
	}
}

// checkSharedMemory checks that the tmpfs is large enough for the memory tier.
func (s *section) checkSharedMemory() {
	dir, want := launch.SharedMemory, int64(s.Settings.Worker.Memory)
	if s.Settings.Worker.MemoryDir != "" {
		dir = s.Settings.Worker.MemoryDir
	}
	total, free, err := launch.TmpfsRoom(dir)
	switch {
	case err != nil && want > 0:
		s.Problem(dir, err.Error(), hintOf(err, launch.MoreSharedMemory))
	case err != nil:
		s.Warn(dir, err.Error(), "only a memory tier needs a tmpfs; ignore this if you use none")
	case total < want:
		s.Warn(dir, fmt.Sprintf("its size is %s, but the memory tier needs %s", text.Size(total), text.Size(want)), launch.MoreSharedMemory)
	default:
		s.OK(dir, "%s of %s free", text.Size(free), text.Size(total))
	}
}
