package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"

	"go.etcd.io/bbolt"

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
// The state machine goes on meanwhile.
func (s *Store) ExportInParts(take func(st *State, tables []Table, trees iter.Seq[Table]) error) error {
	tx, err := s.beginCopy()
	if err != nil {
		return fmt.Errorf("read state machine %s: %w", s.path, err)
	}
	defer func() { _ = tx.Rollback() }() // it only reads
	st, tables := emptyState(), []Table(nil)
	if err := st.read(tx); err != nil {
		return fmt.Errorf("read state machine %s: %w", s.path, err)
	}
	names := tx.Cursor()
	for name, _ := names.First(); name != nil; name, _ = names.Next() {
		if string(name) != tree.Bucket {
			tables = slices.AppendSeq(tables, partsOf(tx, string(name), math.MaxInt))
		}
	}
	return take(st, tables, partsOf(tx, tree.Bucket, partBytes))
}

// partsOf yields a table, if there is one, in parts of about so many bytes.
func partsOf(tx *bbolt.Tx, name string, limit int) iter.Seq[Table] {
	return func(yield func(Table) bool) {
		b := tx.Bucket([]byte(name))
		if b == nil {
			return
		}
		t, c, n := Table{Name: name, Sequence: b.Sequence()}, b.Cursor(), 0
		for k, v := c.First(); k != nil; k, v = c.Next() {
			t.Records = append(t.Records, Record{Key: bytes.Clone(k), Value: bytes.Clone(v)})
			if n += len(k) + len(v); n >= limit {
				if !yield(t) {
					return
				}
				t.Records, n = nil, 0
			}
		}
		yield(t)
	}
}

// Import fills a new store with what Export returned, or with the next parts of it. Raft must not run.
func (s *Store) Import(tables []Table) error {
	return s.rewrite(func(tx *bbolt.Tx) error {
		for _, t := range tables {
			b, err := tx.CreateBucketIfNotExists([]byte(t.Name))
			if err != nil {
				return err
			}
			b.FillPercent = 0.9 // the records come in order
			if err := b.SetSequence(t.Sequence); err != nil {
				return err
			}
			for _, r := range t.Records {
				if err := b.Put(r.Key, r.Value); err != nil {
					return err
				}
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
	err := s.db.Update(func(tx *bbolt.Tx) error {
		if err := change(tx); err != nil {
			return err
		}
		return errors.Join(s.overlay.Store(tx), next.read(tx))
	})
	if err == nil {
		s.state.Store(next)
	}
	return err
}
