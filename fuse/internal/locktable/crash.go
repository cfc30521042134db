package locktable

import (
	"cmp"
	"slices"
	"strings"

	"millrace/internal/ledger"
)

// sentRecord is in the ledger while the masters may have ranges of a holder.
type sentRecord struct {
	ID    uint64
	Key   Key
	Flock bool
}

// record follows a change of the file's locks. The table's lock is held.
func (f *File) record() {
	switch {
	case f.ofClaim, f.t.Ledger == nil:
	case len(f.holders) == 0:
		f.t.Ledger.Erase(&f.slot)
	default:
		ledger.Put(f.t.Ledger, &f.slot, f.save(nil))
	}
}

// recordSent comes before the masters are called. The table's lock is held.
func (h *holder) recordSent() {
	ledger.Put(h.file.t.Ledger, &h.sent, sentRecord{h.id, h.file.key, h.owner.Flock})
}

// Recover returns the locks of a process that has crashed, as far as their files are open. lost are the paths of
// the files whose changes have gone with it. Table.Reconcile follows their Restore.
func Recover(old *ledger.Ledger, isOpen func(handle uint64) bool, lost []string) (all []SavedFile) {
	databases := make(map[string]bool)
	for _, p := range lost {
		databases[strings.TrimSuffix(strings.TrimSuffix(p, IndexSuffix), LogSuffix)] = true
	}
	for s := range ledger.All[SavedFile](old) {
		s.Holders = slices.DeleteFunc(s.Holders, func(h savedHolder) bool { return !isOpen(h.Handle) || len(h.Ranges) == 0 })
		claims := false
		for _, h := range s.Holders {
			s.Handles, claims = append(s.Handles, h.Handle), claims || !h.Owner.Flock
			s.Broken = s.Broken || s.Claim != nil && databases[strings.TrimSuffix(h.Path, IndexSuffix)]
		}
		if !claims {
			s.Claim, s.Broken = nil, false
		}
		slices.Sort(s.Handles)
		if s.Handles = slices.Compact(s.Handles); len(s.Handles) > 0 {
			all = append(all, s)
		}
	}
	return all
}

// Reconcile has Run correct the masters, who may have got a change that the crashed process has not recorded.
func (t *Table) Reconcile(old *ledger.Ledger) {
	t.mu.Lock()
	defer t.mu.Unlock()
	held := make(map[uint64]*holder)
	for _, holders := range t.sessions {
		for h := range holders {
			held[h.id] = h
		}
	}
	for r := range ledger.All[sentRecord](old) {
		h := cmp.Or(held[r.ID], &holder{file: t.newFile(r.Key), id: r.ID, owner: Owner{Flock: r.Flock}})
		h.recordSent()
		t.unsure[h] = struct{}{}
	}
}
