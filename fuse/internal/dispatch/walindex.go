package dispatch

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/openfile"
)

// walIndex implements locktable.WALIndex. SQLite opens the log before it locks the index, closes it after
// the unlock, and need not sync it. So all three files pass from mount to mount with the index.
type walIndex struct {
	files    *openfile.Table
	database string
	writes   bool
}

// descriptor returns what the locks of an open file refresh and commit.
func (d *dispatcher) descriptor(h *openfile.Handle) locktable.Descriptor {
	if database, ok := strings.CutSuffix(h.Ops.Path(), locktable.IndexSuffix); ok {
		return walIndex{d.Files, database, h.Writes}
	}
	return lockedFile{h}
}

func (w walIndex) isDatabase(h *openfile.Handle) bool {
	return h.Locks.Load() != nil && h.Ops.Path() == w.database
}

// handles yields the open files of all connections.
func (w walIndex) handles() iter.Seq[*openfile.Handle] {
	return w.files.Matching(func(h *openfile.Handle) bool {
		suffix, ok := strings.CutPrefix(h.Ops.Path(), w.database)
		return ok && (suffix == locktable.IndexSuffix || suffix == locktable.LogSuffix || w.isDatabase(h))
	})
}

func (w walIndex) Database() (locktable.Key, bool) {
	for h := range w.files.Matching(w.isDatabase) {
		return h.Ops.LockKey(), true
	}
	return locktable.Key{}, false
}

func (w walIndex) Refresh() (err error) {
	for h := range w.handles() {
		if failed := (lockedFile{h}).Refresh(); h.Writes || !w.writes || h.Locks.Load() != nil { // else it is a backup's, say
			err = cmp.Or(err, failed)
		}
	}
	return err
}

func (w walIndex) Commit(bool) error {
	return commitToUnlock(slices.DeleteFunc(slices.Collect(w.handles()), func(h *openfile.Handle) bool { return !h.Writes })...)
}
