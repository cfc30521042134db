package fsm

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"millrace/cachemaster/internal/damage"
	"millrace/cachemaster/internal/records"
)

// How many records without checksums get them: in a call of AddChecksums, and along with any other write.
// The latter is for new and small tables.
const checksumsAtOnce, checksumsAlong = 10_000, 100

// Checkpoint is the hash of the state at one index of the log. Masters of one version agree on it.
type Checkpoint struct{ Index, Hash uint64 }

// checkpointEntry is a Bootstrap without an ID. That changes nothing in any release, so it needs no feature.
const checkpointEntry = `{"v":1,"bootstrap":{"cluster_id":""}}`

// CheckpointCommand returns the command at which each master notes a Checkpoint. Its answer is Result.Index.
func CheckpointCommand() Command { return Command{Bootstrap: &Bootstrap{}} }

func isCheckpoint(l *raft.Log) bool {
	return l.Type == raft.LogCommand && string(l.Data) == checkpointEntry
}

// noteCheckpoint needs applying and mu, and a file that has all entries up to the index.
func (s *Store) noteCheckpoint(index uint64) error {
	return s.db.View(func(tx *bbolt.Tx) error {
		hash, err := records.Digest(tx)
		if err == nil {
			s.checkpoint.Store(&Checkpoint{Index: index, Hash: hash})
		}
		return err
	})
}

// Checkpoint returns the last one that this process has applied; the zero value if none.
func (s *Store) Checkpoint() Checkpoint { return *cmp.Or(s.checkpoint.Load(), &Checkpoint{}) }

// Verify reads the whole file, while the machine goes on. Damage stops it.
func (s *Store) Verify(ctx context.Context) error {
	tx, err := s.beginCopy()
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // it only reads
	return s.verify(tx, ctx.Err)
}

func (s *Store) verify(tx *bbolt.Tx, canceled func() error) error {
	err := damage.CheckPages(tx, canceled)
	if err == nil {
		err = records.Verify(tx, canceled)
	}
	return s.checked(err)
}

// uncheckedTables returns those that are yet to get checksums.
func uncheckedTables(tx *bbolt.Tx) ([]string, error) {
	names, err := records.Unchecked(tx)
	return slices.DeleteFunc(names, func(name string) bool { return name == tableMeta }), err
}

// addChecksums gives them to up to limit records, if the state uses the feature. Each write ends with it.
func addChecksums(tx *bbolt.Tx, st *State, limit int) error {
	if !st.uses(featureChecksums) {
		return nil
	}
	names, err := uncheckedTables(tx)
	for i := 0; i < len(names) && limit > 0 && err == nil; i++ {
		err = records.Change(tx, names[i], func(t *records.Table) { limit -= t.AddChecksums(limit) })
	}
	return err
}

// AddChecksums gives them to the next part of the records that are older than the feature, and
// reports whether there was one. It needs disk space.
func (s *Store) AddChecksums() (more bool, err error) {
	if !s.State().uses(featureChecksums) {
		return false, nil
	}
	err = s.view(func(tx *bbolt.Tx) error {
		names, err := uncheckedTables(tx)
		more = len(names) > 0
		return err
	})
	if err != nil || !more {
		return false, err
	}
	s.applying.Lock()
	defer s.applying.Unlock()
	s.mu.RLock()
	defer s.mu.RUnlock()
	st := s.State()
	err = s.update(st, func(w *txWriter) error { return addChecksums(w.tx, st, checksumsAtOnce) })
	if err != nil {
		return false, s.fail(fmt.Errorf("add checksums: %w", err))
	}
	return true, nil
}
