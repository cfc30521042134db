package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"math"
	"slices"

	"go.etcd.io/bbolt"

	"millrace/cachemaster/internal/records"
	"millrace/cachemaster/tree"
)

// Table is one table of the file, as a backup holds it.
type Table struct {
	Name     string   `json:"name"`
	Sequence uint64   `json:"sequence,omitempty"`
	Records  []Record `json:"records"`
}

// Record is one entry of a Table.
type Record struct {
	Key   []byte `json:"key"`
	Value []byte `json:"value"`
}

// partBytes is after how many bytes of keys and values a part of the trees ends.
const partBytes = 4 << 20

// Export returns all tables at one moment, and the state that they make. Unlike a snapshot
// they hold nothing of the file's free pages, where the secrets of revoked keys may linger.
// ExportInParts does without holding the trees in memory.
func (s *Store) Export() (st *State, tables []Table, err error) {
	err = s.ExportInParts(func(state *State, small []Table, trees iter.Seq[Table]) error {
		st, tables = state, slices.AppendSeq(small, trees)
		return nil
	})
	return st, tables, err
}

// ExportInParts gives take what Export returns, but the table of the trees apart and in parts.
// The state machine goes on meanwhile. All is verified first; after an error, what take was given is void.
func (s *Store) ExportInParts(take func(st *State, tables []Table, trees iter.Seq[Table]) error) error {
	tx, err := s.beginCopy()
	if err != nil {
		return fmt.Errorf("read state machine %s: %w", s.path, err)
	}
	defer func() { _ = tx.Rollback() }() // it only reads
	st := emptyState()
	if err := s.verify(tx, nil); err != nil {
		return err
	}
	names, err := records.Names(tx)
	if err = cmp.Or(err, st.read(tx)); err != nil {
		return s.checked(fmt.Errorf("read state machine %s: %w", s.path, err))
	}
	var tables []Table
	trees := func(func(Table) bool) {}
	for _, name := range names {
		if name == tree.Bucket {
			trees = s.partsOf(tx, name, partBytes)
		} else {
			tables = slices.AppendSeq(tables, s.partsOf(tx, name, math.MaxInt))
		}
	}
	return cmp.Or(take(st, tables, trees), s.Err())
}

// partsOf yields a table in parts of about so many bytes. Damage ends it, and stops the machine.
func (s *Store) partsOf(tx *bbolt.Tx, name string, limit int) iter.Seq[Table] {
	return func(yield func(Table) bool) {
		stored := records.Open(tx, name)
		t, n := Table{Name: name, Sequence: stored.Sequence()}, 0
		for k, v := range stored.Scan(nil) {
			t.Records = append(t.Records, Record{Key: bytes.Clone(k), Value: bytes.Clone(v)})
			if n += len(k) + len(v); n >= limit {
				if !yield(t) {
					return
				}
				t.Records, n = nil, 0
			}
		}
		if s.checked(stored.Err()) == nil {
			yield(t)
		}
	}
}

// Import fills a new store with what Export returned, or with the next parts of it. Raft must not run.
func (s *Store) Import(tables []Table) error {
	return s.rewrite(func(tx *bbolt.Tx) error {
		for _, t := range tables {
			if t.Name == records.Summaries { // which an earlier release takes for a table
				continue
			}
			err := records.Change(tx, t.Name, func(into *records.Table) {
				into.Pack() // the records come in order
				into.SetSequence(t.Sequence)
				for _, r := range t.Records {
					into.Put(r.Key, r.Value)
				}
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// rewrite changes the file past the log, unless this build could not read the result.
func (s *Store) rewrite(change func(*bbolt.Tx) error) error {
	s.applying.Lock()
	defer s.applying.Unlock()
	s.mu.RLock()
	defer s.mu.RUnlock()
	if err := s.flush(); err != nil {
		return err
	}
	next := emptyState()
	defer s.dropOverlay()
	err := commit(s.db, func(tx *bbolt.Tx) error {
		if err := change(tx); err != nil {
			return err
		}
		return cmp.Or(s.overlay.Store(tx), next.read(tx), addChecksums(tx, next, math.MaxInt))
	})
	if err == nil {
		s.state.Store(next)
	}
	return err
}
