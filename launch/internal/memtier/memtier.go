// Package memtier sets up a worker's memory tier, which is a cache directory on a tmpfs.
//
// Invariants:
//   - By default the directory is in /dev/shm and is named after the worker's data directory,
//     so a restart finds its contents again. It follows when the data directory is moved.
//   - A directory that other users can reach is never used.
//   - A directory that the user named is never emptied.
package memtier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"golang.org/x/sys/unix"

	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/hostmem"
	"millrace/internal/size"
	"millrace/internal/text"
	"millrace/launch/internal/localdir"
	"millrace/tier"
)

// SharedMemory is the tmpfs that all users share.
const SharedMemory = "/dev/shm"

// Tier is the memory tier that a worker should have. The zero value is none.
type Tier struct {
	size     size.Bytes
	required bool   // the user asked for it, so failing to create it is an error
	dir      string // on a tmpfs
	own      bool   // dir is named after the data directory, so nothing else uses it
}

// InMemory reports whether a cache directory is on the medium memory.
func InMemory(c tier.Config) bool { return c.Medium == tier.Memory }

// DefaultDir returns the directory of the memory tier for a worker's absolute data directory.
func DefaultDir(dataDir string) string { return daemon.NameFor(SharedMemory, dataDir) }

// New describes a tier of that capacity in dir or, if dir is empty, in DefaultDir(dataDir).
// It fails if the host has less memory. required says that the user asked for the tier.
func New(capacity size.Bytes, dir, dataDir string, required bool) (Tier, error) {
	if capacity == 0 {
		return Tier{}, nil
	}
	m := Tier{size: capacity, required: required, dir: cmp.Or(dir, DefaultDir(dataDir)), own: dir == ""}
	have, err := hostmem.Read()
	if err != nil {
		return m, err
	}
	if int64(m.size) > have.Total {
		return m, errs.E(errs.Invalid, "use memory tier", m.dir, fmt.Errorf("its size is %s, but this %s has %s of memory",
			text.Size(int64(m.size)), scope(have), text.Size(have.Total))).WithHint("give less with --memory, or 0 for none")
	}
	return m, nil
}

// Prepare creates the tier's directory and returns its configuration, whose Dir is empty if
// there is no tier. others are the worker's other cache directories. If Prepare has created
// the directory, it returns its name, also after an error.
func (m *Tier) Prepare(ctx context.Context, log *slog.Logger, dataDir, clusterID string, others []tier.Config) (c tier.Config, newDir string, err error) {
	m.reclaim(ctx, log, dataDir, others)
	c, created, err := m.open(ctx, log, clusterID)
	if created {
		newDir = m.dir
	}
	return c, newDir, err
}

func scope(m hostmem.Memory) string {
	if m.Limited {
		return "container"
	}
	return "machine"
}

// open creates the directory if it is missing. The capacity is reduced to what the tmpfs can
// hold. A tier that cannot be created is left out, unless it is required.
func (m *Tier) open(ctx context.Context, log *slog.Logger, clusterID string) (c tier.Config, created bool, err error) {
	if m.size == 0 {
		return tier.Config{}, false, nil
	}
	c, created, err = m.create(ctx, log, clusterID)
	if err != nil && !m.required && !errors.Is(err, errs.Permission) {
		log.InfoContext(ctx, "there is no memory tier", "dir", m.dir, "size", text.Size(int64(m.size)), "err", err)
		return tier.Config{}, false, nil
	}
	return c, created, err
}

func (m *Tier) create(ctx context.Context, log *slog.Logger, clusterID string) (c tier.Config, created bool, err error) {
	c = tier.DefaultConfig()
	c.Medium, c.Dir = tier.Memory, m.dir
	total, free, err := Space(m.dir)
	if err != nil {
		return c, false, err
	}
	reserve := int64(float64(total) * c.FreeShare)
	space := total - reserve // including what the tier holds from an earlier run
	if localdir.Missing(m.dir) {
		space = free - reserve
	}
	c.Capacity = min(m.size, size.Bytes(max(space, 0)))
	if err := c.Validate(); err != nil {
		return c, false, errs.E(errs.NoSpace, "use memory tier", m.dir, fmt.Errorf("its tmpfs of %s has space for %s: %w",
			text.Size(total), text.Size(int64(c.Capacity)), err)).WithHint(GrowHint)
	}
	if created, err = daemon.PrivateDir(m.dir); err != nil {
		return c, false, err
	}
	if c.Capacity < m.size {
		level := slog.LevelInfo
		if m.required {
			level = slog.LevelWarn
		}
		log.Log(ctx, level, "the memory tier is reduced to fit its tmpfs", "dir", m.dir,
			"wanted", text.Size(int64(m.size)), "takes", text.Size(int64(c.Capacity)), "tmpfs", text.Size(total), "hint", GrowHint)
	}
	return c, created, m.clear(clusterID)
}

// GrowHint is the advice for a tmpfs that is too small.
const GrowHint = "make the tmpfs larger (docker run --shm-size, or mount -o remount,size=), or give less with --memory, 0 for none"

// Space returns the size and the free bytes of the tmpfs that holds dir.
func Space(dir string) (total, free int64, err error) {
	var st unix.Statfs_t
	parent := localdir.ExistingParent(dir)
	if err := unix.Statfs(parent, &st); err != nil {
		return 0, 0, errs.Wrap(err, "ask for free space of", dir)
	}
	if st.Type != unix.TMPFS_MAGIC && st.Type != unix.RAMFS_MAGIC {
		return 0, 0, errs.E(errs.Unsupported, "use memory tier", dir, fmt.Errorf("%s is not on a tmpfs", parent)).
			WithHint("mount one there, name a directory on one with worker.memory_dir, or give --memory 0")
	}
	return int64(st.Blocks) * st.Bsize, int64(st.Bavail) * st.Bsize, nil
}

// clear empties a directory that an earlier cluster with the same data directory left. One
// that the user named is not touched; opening it will fail.
func (m *Tier) clear(clusterID string) error {
	if !m.own {
		return nil
	}
	of, err := tier.ClusterOf(m.dir)
	if err != nil || of == "" || of == clusterID {
		return err
	}
	return localdir.Clear(m.dir)
}

// heapShare is the share of the memory outside the memory tier that the heap may use.
const heapShare = 0.9

// HeapLimit returns the soft limit of the Go heap for a process that may use total bytes,
// to which its cache directories in memory count too.
func HeapLimit(total int64, tiers []tier.Config) int64 {
	left := total
	for _, c := range tiers {
		if InMemory(c) {
			left -= int64(c.Capacity)
		}
	}
	// With almost nothing left, a limit would keep the collector busy for ever.
	return int64(heapShare * float64(max(left, total/4)))
}
