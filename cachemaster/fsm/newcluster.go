package fsm

import (
	"errors"

	"go.etcd.io/bbolt"

	"millrace/cachemaster/tree"
)

// Refound forces a new cluster: the state becomes that of a group without masters. Workers and
// clients may have seen later states, which are lost. So every counter jumps to generation,
// which must be above all that they saw: they take this state for the newest, and no mount ID
// is given out twice. An invalidation makes clients look up every name again.
//
// version is the program's. Raft must not run.
func (s *Store) Refound(generation uint64, version string) error {
	return s.rewrite(func(tx *bbolt.Tx) error {
		st, w := s.State().clone(), &txWriter{tx: tx, store: s}
		s.treesMu.Lock()
		defer s.treesMu.Unlock()
		_ = w.changeTrees(func(t *tree.Tx) error { // which refuses nothing
			t.Leap(generation)
			return nil
		})
		for _, n := range []*uint64{
			&st.Index, &st.Term, &st.MountsVersion, &st.LastMountID, &st.PlacementEpoch, &st.JobsIndex,
		} {
			*n = generation
		}
		w.put(tableRulesVersion, metaKey, generation) // also without rules: workers may have some
		st.History = History{Since: generation}
		w.put(tableHistory, metaKey, st.History)
		for id := range st.Masters {
			w.remove(tableMasters, id)
		}
		if missing := st.MissingFeatures(version); missing != nil { // so that no release without generations opens it
			useFeatures(st, w, generation, missing)
		}
		posted := postInvalidation(st, w, generation, &PostNotice{Trees: []Path{"/"}})
		st.Notices.store(w)
		w.put(tableMeta, metaKey, metaOf(st))
		return errors.Join(posted.Err, w.err)
	})
}
