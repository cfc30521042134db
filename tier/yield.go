package tier

// GiveWay makes what is cached of a mount the first to be evicted, as if there were
// newer versions of all its files.
func (s *Store) GiveWay(mountID uint64) {
	var first []*part
	s.paths.versions(mountID, func(p *part, _ bool) {
		if p.state.Or(unitSuperseded)&unitSuperseded == 0 {
			first = append(first, p)
		}
	})
	s.supersede(first)
}

// TakeBack ends what GiveWay began: the current versions of the mount's files return to the
// normal eviction order.
func (s *Store) TakeBack(mountID uint64) {
	s.paths.versions(mountID, func(p *part, current bool) {
		if current && !p.isOutdated() {
			p.state.And(^unitSuperseded) // which takes it off the list
		}
	})
}

// versions calls f with each part of a mount, and whether it is of the current
// version of its file. No newer version comes meanwhile.
func (x *pathIndex) versions(mountID uint64, f func(p *part, current bool)) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	var last *part
	x.tree.Ascend(&part{mountID: mountID}, func(p *part) bool {
		if last != nil {
			f(last, p.mountID != mountID || p.path() != last.path())
		}
		last = nil
		if p.mountID == mountID {
			last = p
		}
		return last != nil
	})
	if last != nil {
		f(last, true)
	}
}
