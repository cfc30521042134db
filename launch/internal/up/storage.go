package up

import (
	"cmp"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/internal/hostmem"
	"millrace/internal/size"
	"millrace/launch/internal/localdir"
	"millrace/launch/internal/memtier"
	"millrace/tier"
)

const (
	// defaultShare is the share of the free space that a cache takes by default.
	defaultShare = 0.8
	// fittingShare caps it to this share of the free space beyond the tier's free_share,
	// because other programs write to the file system too.
	fittingShare = 0.9
	// minCache is the smallest cache directory, in bytes.
	minCache = 4 << 20
)

// Storage is where one worker, or all of them, cache data.
type Storage struct {
	Caches    []tier.Config
	Memory    size.Bytes // the size of the memory tier; 0: none
	MemoryDir string     // empty: memtier.DefaultDir
}

// memoryDir returns the directory of the memory tier; "" if there is none.
func (s Storage) memoryDir(workerDir string) string {
	if s.Memory == 0 {
		return ""
	}
	return cmp.Or(s.MemoryDir, memtier.DefaultDir(workerDir))
}

// dirs returns all cache directories of the worker with that data directory, the memory tier first.
func (s Storage) dirs(workerDir string) (dirs []string) {
	if dir := s.memoryDir(workerDir); dir != "" {
		dirs = append(dirs, dir)
	}
	for _, c := range s.Caches {
		dirs = append(dirs, c.Dir)
	}
	return dirs
}

// StorageOf returns the share of the storage that one worker instance gets.
func (p *Plan) StorageOf(in Instance) Storage {
	workers := size.Bytes(len(p.Layout.Of(RoleWorker)))
	s := Storage{Caches: slices.Clone(p.Caches), Memory: p.Memory / workers}
	if p.MemoryDir != "" {
		s.MemoryDir = filepath.Join(p.MemoryDir, in.Name)
	}
	for i := range s.Caches {
		c := &s.Caches[i]
		c.Dir, c.Capacity = filepath.Join(c.Dir, in.Name), c.Capacity/workers
	}
	return s
}

// planStorage chooses the sizes that the request leaves open, starting from those of the last start.
func (p *Plan) planStorage() (err error) {
	if p.previous != nil {
		p.binding = *p.previous
	}
	if len(p.Caches) == 0 {
		c, err := DefaultCache(p.Dir("cache"), p.binding.Cache)
		if err != nil {
			return err
		}
		p.Caches, p.binding.Cache = []tier.Config{c}, c.Capacity
	}
	if !p.MemoryGiven && !slices.ContainsFunc(p.Caches, memtier.InMemory) {
		p.Memory, err = p.defaultMemory()
		p.binding.Memory = p.Memory
	}
	return err
}

// DefaultCache returns the cache directory to use if none is given. Its capacity is never less
// than that of the first start, since the cache has used up free space since then.
func DefaultCache(dir string, first size.Bytes) (tier.Config, error) {
	c := tier.DefaultConfig()
	c.Dir = dir
	var st unix.Statfs_t
	if err := unix.Statfs(localdir.ExistingParent(dir), &st); err != nil {
		return c, errs.Wrap(err, "ask for free space of", dir)
	}
	free := float64(st.Bavail) * float64(st.Bsize)
	share := size.Bytes(defaultShare * free)
	// On a disk that is half full, that would be more than free_share allows.
	fits := size.Bytes(fittingShare * (free - c.FreeShare*float64(st.Blocks)*float64(st.Bsize)))
	if fits >= minCache {
		share = min(share, fits)
	}
	c.Capacity = max(first, share)
	if err := c.Validate(); err != nil {
		return c, errs.E(errs.NoSpace, "use cache directory", dir, err).WithHint("name another with --cache DIR:SIZE")
	}
	return c, nil
}

// hostShare returns a quarter of the host's memory, but at most half of what is available.
// After the first start, the size chosen then is the bound, since the tier uses memory itself.
func hostShare(first size.Bytes) (size.Bytes, error) {
	have, err := hostmem.Read()
	most := size.Bytes(have.Available / 2)
	if first > 0 {
		most = first
	}
	return min(size.Bytes(have.Total/4), most), err
}

// defaultMemory returns the size of all memory tiers together. Instances treat their shares as
// required, so these must fit into the tmpfs and into the instances' memory limit.
func (p *Plan) defaultMemory() (size.Bytes, error) {
	all, err := hostShare(p.binding.Memory)
	workers := size.Bytes(len(p.Layout.Of(RoleWorker)))
	if err != nil || workers == 0 {
		return all, err
	}
	total, free, err := memtier.Space(cmp.Or(p.MemoryDir, memtier.SharedMemory))
	if err != nil {
		return 0, nil //nolint:nilerr // there is no tmpfs, and the user did not ask for a memory tier
	}
	reserve := size.Bytes(float64(total) * tier.DefaultConfig().FreeShare)
	if p.binding.Memory == 0 {
		all = min(all, max(size.Bytes(free)-reserve, 0))
	}
	all = min(all, size.Bytes(total)-reserve)
	if p.InstanceMemory > 0 {
		all = min(all, workers*p.InstanceMemory/4)
	}
	if all/workers < minCache {
		return 0, nil
	}
	return all, nil
}
