package main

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
	"millrace/launch"
	"millrace/tier"
)

// cacheFS is a file system that caches are often on, or should not be.
type cacheFS struct {
	name    string
	trouble string // why it is no place for a cache; empty: it is one
}

// cacheFSOf names a file system by the magic number of statfs(2).
func cacheFSOf(magic int64) cacheFS {
	const stacked = "it is stacked on another file system: its files cannot be handed to the kernel, so that all reads are copied"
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

// checkCaches looks at the cache directories of the configuration, and returns them,
// except for those that a worker of another user has in use.
func (d *doctor) checkCaches(ctx context.Context, workers []client.WorkerStatus) (own []tier.Config) {
	for _, c := range d.settings.Worker.Tiers {
		if errors.Is(accessCache(c.Dir), fs.ErrPermission) && usedHere(ctx, c.Dir, workers) {
			d.ok("cache "+c.Dir, "not checked: the worker that uses it runs as another user")
			continue
		}
		d.checkCache(c)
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

func (d *doctor) checkCache(c tier.Config) {
	check := "cache " + c.Dir
	if place, ok := fuse.Lookup(c.Dir); ok {
		d.problem(check, "it is below the mount of Millrace on "+place.MountPoint, "choose a directory on a local disk")
		return
	}
	there := launch.ExistingParent(c.Dir)
	if err := accessCache(c.Dir); err != nil {
		d.problem(check, fmt.Sprintf("this user may not use %s: %v", there, err), "run the doctor as the worker's user, or change the directory's owner")
		return
	}
	if fi, err := os.Stat(c.Dir); err == nil && !fi.IsDir() {
		d.problem(check, "it is no directory", "name a directory")
		return
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.problem(check, err.Error(), "check the disk and its file system")
		return
	}
	var st unix.Statfs_t
	if err := unix.Statfs(there, &st); err != nil {
		d.problem(check, err.Error(), "check the disk and its file system")
		return
	}
	kind := cacheFSOf(st.Type)
	total, free := int64(st.Blocks)*st.Bsize, int64(st.Bavail)*st.Bsize
	detail := fmt.Sprintf("%s, %s of %s free, may take %s", kind.name, sizeText(free), sizeText(total), sizeText(int64(c.Capacity)))
	switch most := int64(float64(total) * (1 - c.FreeShare)); {
	case st.Flags&unix.ST_RDONLY != 0:
		d.problem(check, detail+"; it is mounted read-only", "mount it for writing; look into the kernel's log for why it is not")
	case kind.trouble != "":
		d.warn(check, detail+"; "+kind.trouble, "choose a directory on ext4 or xfs on a local disk (of a container: a volume)")
	case int64(c.Capacity) > most:
		d.warn(check, fmt.Sprintf("%s, which is more than the %s that may be taken with a free share of %.0f %%", detail, sizeText(most), 100*c.FreeShare),
			"give it a smaller capacity, or a file system of its own")
	case st.Files > 0 && st.Ffree < st.Files/20:
		d.warn(check, fmt.Sprintf("%s; only %d of %d inodes are free", detail, st.Ffree, st.Files), "make the file system anew with more inodes (mkfs.ext4 -i 16384)")
	default:
		d.ok(check, "%s", detail)
	}
}

// checkSharedMemory looks whether the tmpfs holds the memory tier.
func (d *doctor) checkSharedMemory() {
	dir, want := launch.SharedMemory, int64(d.settings.Worker.Memory)
	if d.settings.Worker.MemoryDir != "" {
		dir = d.settings.Worker.MemoryDir
	}
	total, free, err := launch.TmpfsRoom(dir)
	switch {
	case err != nil && want > 0:
		d.problem(dir, err.Error(), hintOf(err, launch.MoreSharedMemory))
	case err != nil:
		d.warn(dir, err.Error(), "a memory tier needs a tmpfs; without one nothing is to be done")
	case total < want:
		d.warn(dir, fmt.Sprintf("it has %s in all, and the memory tier is to have %s", sizeText(total), sizeText(want)), launch.MoreSharedMemory)
	default:
		d.ok(dir, "%s of %s free", sizeText(free), sizeText(total))
	}
}
