package dispatch

import (
	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/shared"
)

// SaveLocks returns the locks of all open files.
func SaveLocks(s *shared.State) []locktable.SavedFile {
	joined := make(map[*locktable.File][]uint64)
	for id, h := range s.Files.ByID() {
		if f := h.Locks.Load(); f != nil {
			joined[f] = append(joined[f], id)
		}
	}
	return s.Locks.Save(joined)
}

// RestoreLocks is the reverse of SaveLocks, when the files are open again.
func RestoreLocks(s *shared.State, all []locktable.SavedFile) {
	d, open := dispatcher{State: s}, s.Files.ByID()
	for _, saved := range all {
		f := s.Locks.Restore(saved, func(id uint64) locktable.Descriptor { return d.descriptor(open[id]) })
		for _, id := range saved.Handles {
			open[id].Locks.Store(f)
		}
	}
}
