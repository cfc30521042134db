package launch

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"runtime/debug"
	"slices"

	"golang.org/x/sys/unix"

	"millrace/fuse"
	"millrace/internal/errs"
	"millrace/internal/hostmem"
	"millrace/launch/internal/localdir"
	"millrace/launch/internal/memtier"
	"millrace/tier"
)

// SharedMemory is the tmpfs that all users share.
const SharedMemory = memtier.SharedMemory

// MoreSharedMemory is the advice for a tmpfs that is too small.
const MoreSharedMemory = memtier.GrowHint

// TmpfsRoom returns the size and the free bytes of the tmpfs that holds dir.
func TmpfsRoom(dir string) (total, free int64, err error) { return memtier.Space(dir) }

// ExistingParent returns path, or its nearest ancestor that exists.
func ExistingParent(path string) string { return localdir.ExistingParent(path) }

// memory returns the memory tier that the settings describe. required says that the user
// asked for it. dataDir is the worker's, and absolute.
func (w *Worker) memory(required bool, dataDir string) (memtier.Tier, error) {
	if i := slices.IndexFunc(w.Tiers, memtier.InMemory); i >= 0 && w.Memory != 0 {
		return memtier.Tier{}, &SettingsError{fmt.Errorf("%s is already a cache directory in memory: remove either that directory, or --memory and worker.memory", w.Tiers[i].Dir)}
	}
	return memtier.New(w.Memory, w.MemoryDir, dataDir, required)
}

// limitHeap tells the garbage collector the memory limit of the container, unless GOMEMLIMIT is set.
func limitHeap(environ Environ, tiers []tier.Config) error {
	if environ.Get("GOMEMLIMIT") != "" {
		return nil
	}
	have, err := hostmem.Read()
	if err == nil && have.Limited {
		debug.SetMemoryLimit(memtier.HeapLimit(have.Total, tiers))
	}
	return err
}

// prepareCaches creates the memory tier and checks all cache directories. It returns them with
// their open_files reduced to what this process may open.
func (n *node) prepareCaches(ctx context.Context, tierInMemory memtier.Tier, clusterID string) ([]tier.Config, error) {
	caches := slices.Clone(n.settings.Worker.Tiers)
	dataDir, err := filepath.Abs(n.settings.Worker.DataDir)
	if err != nil {
		return nil, err
	}
	memory, newDir, err := tierInMemory.Prepare(ctx, n.log, dataDir, clusterID, caches)
	if newDir != "" {
		n.created = append(n.created, newDir)
	}
	if err != nil {
		return nil, err
	}
	if memory.Dir != "" {
		caches = append(caches, memory)
	}
	if len(caches) == 0 {
		return nil, errs.E(errs.Invalid, "start", "worker", errors.New("there is no cache directory")).
			WithHint("give one with --cache DIR:SIZE or [[worker.tier]], or a memory tier with --memory SIZE")
	}
	if err := limitHeap(n.deps.Environ, caches); err != nil {
		return nil, err
	}
	limit, err := OpenFilesLimit()
	if err != nil {
		return nil, err
	}
	most := max(FilesOfCaches(limit, n.sharesFiles)/uint64(len(caches)), 1)
	for i := range caches {
		c := &caches[i]
		if place, ok := fuse.Lookup(c.Dir); ok {
			return nil, errs.E(errs.Invalid, "use cache directory", c.Dir, fmt.Errorf("it is below the mount of Millrace on %s", place.MountPoint)).
				WithHint("choose a directory on a local disk")
		}
		if uint64(c.OpenFiles) <= most {
			continue
		}
		if most < FewFiles {
			n.log.WarnContext(ctx, "the limit of open files is low: the cache keeps fewer files open than configured",
				"dir", c.Dir, "limit", limit, "kept", most, "configured", c.OpenFiles, "hint", MoreFiles)
		}
		c.OpenFiles = int(most)
	}
	return caches, nil
}

// explainCache adds advice to the error of a cache directory that cannot be opened.
func explainCache(err error) error {
	var hint string
	switch {
	case errors.Is(err, unix.EROFS):
		hint = "the file system is mounted read-only: mount it read-write, or name another directory with --cache DIR:SIZE"
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		hint = "the file system is full: free some space, or name another directory with --cache DIR:SIZE"
	case errors.Is(err, fs.ErrPermission):
		hint = "this user may not write there: change its owner, or name another directory with --cache DIR:SIZE"
	case errors.Is(err, unix.EMFILE), errors.Is(err, unix.ENFILE):
		hint = "too few open files are allowed: " + MoreFiles
	default:
		return err
	}
	var named *errs.Error
	if !errors.As(err, &named) {
		return err
	}
	return named.WithHint(hint)
}
