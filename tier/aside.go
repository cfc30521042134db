package tier

import "path/filepath"

// SetAside takes bytes off a cache directory's capacity for another use. It replaces the amount
// of an earlier call, so 0 gives the space back. Run evicts what no longer fits. The amount
// holds until Close, also if the directory fails and recovers. The cache keeps at least the
// smallest capacity that can be configured.
func (s *Store) SetAside(dir string, bytes int64) {
	dir = filepath.Clean(dir)
	s.aside.Store(dir, max(bytes, 0))
	for _, d := range s.current() {
		if d.root == dir && d.failure() == nil {
			d.refreshLimits()
			s.upkeepSoon()
		}
	}
}

// capacity returns what is configured, less what is set aside.
func (d *dir) capacity() int64 {
	value, _ := d.store.aside.Load(d.root)
	aside, _ := value.(int64)
	return max(int64(d.cfg.Capacity)-aside, minCapacity)
}
