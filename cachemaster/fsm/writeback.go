package fsm

import (
	"millrace/cachemaster/tree"
	"millrace/ufs"
)

// layOver gives a mount with write=back its tree, unless it has one, and that its markers.
func layOver(w writer, m *Mount, fresh *Native) {
	markers, _ := ufs.ParseMarkers(m.Options)  // the leader has checked them
	_ = w.changeTrees(func(t *tree.Tx) error { // which refuses nothing
		if m.Back == nil {
			m.Back = fresh
			t.AddVolume(m.ID, fresh.TimeNanos, fresh.UID, fresh.GID)
		}
		t.LayOver(m.ID, markers)
		return nil
	})
}

// leaveWriteBack is for a mount without write=back. It refuses to leave pending changes to an
// under-store that cannot be written.
func leaveWriteBack(w writer, m *Mount, uncover bool) error {
	if m.Back == nil {
		return nil
	}
	return w.changeTrees(func(t *tree.Tx) error {
		switch {
		case uncover && !t.HasKeys(m.ID, ""):
			m.Back = nil
			return t.RemoveVolume(m.ID)
		case ufs.Writable(m.Options):
			return nil
		default:
			return t.CheckUploaded(m.ID)
		}
	})
}

// hasVolume reports whether the tree of an earlier mount is still being removed.
func hasVolume(s *State, w writer, id uint64) (has bool) {
	if s.uses(featureWriteBack) {
		_ = w.changeTrees(func(t *tree.Tx) error { // which refuses nothing
			has = t.Volume(id) != nil
			return nil
		})
	}
	return has
}
