package cachemaster

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/consensus"
	"millrace/cachemaster/internal/damage"
	"millrace/internal/errs"
)

// Recover makes the survivor of a group lead alone, with all that its disk holds. Unless act
// is set, it only says what that is.
func (o Offline) Recover(ctx context.Context, act bool) (s Salvage, err error) {
	const op = "recover"
	if _, err := os.Stat(filepath.Join(o.DataDir, stateFile)); err != nil && !consensus.HasLog(o.DataDir) {
		return s, errs.Wrap(nothingToRecover(), op, o.DataDir)
	}
	err = o.withDraft(func(r *newCluster) error {
		index, err := r.takeState()
		if err != nil {
			return err
		}
		if err := r.takeLog(index); err != nil {
			return err
		}
		if s = r.describe(ctx); s.ClusterID == "" {
			return nothingToRecover()
		}
		if err := r.check(ctx); err != nil || !act {
			return err
		}
		return r.commit(byRecover)
	})
	if found := damage.In(err); found != nil {
		err = errs.E(errs.Corrupt, "", "", found).WithHint("use another survivor, or a backup; or move that file away and run this again, " +
			"which loses the changes that only it has")
	}
	return s, errs.Wrap(err, op, o.DataDir)
}

func nothingToRecover() error {
	return errs.E(errs.NotFound, "", "", errors.New("it holds no state of a master")).
		WithHint("name the survivor's directory by --config or --data-dir; without a survivor, use `millrace masters restore`")
}

// takeState fills the draft from the state machine's file, or from a snapshot if that is newer or the
// file is damaged, and returns up to which index of the log that reaches.
func (r *newCluster) takeState() (index uint64, err error) {
	err = r.readStoredState(func(st *fsm.State, tables []fsm.Table, trees iter.Seq[fsm.Table]) (err error) {
		if index, err = r.raft.RestoreAfter(st.Index, r.draft); index > 0 || err != nil {
			return err
		}
		index = st.Index
		if err := r.draft.Import(tables); err != nil {
			return err
		}
		for part := range trees {
			if err := r.draft.Import([]fsm.Table{part}); err != nil {
				return err
			}
		}
		return nil
	})
	if found := damage.In(err); found != nil && filepath.Base(found.Path) == stateFile && r.draft.State().Index == 0 {
		return r.raft.RestoreAfter(0, r.draft)
	}
	return index, err
}

// takeLog applies the entries behind an index to the draft. A follower hears of a commit
// after the caller does, so that any of them may have been acknowledged.
func (r *newCluster) takeLog(applied uint64) error {
	last, err := r.raft.Log().LastIndex()
	if err != nil {
		return fmt.Errorf("read Raft log: %w", err)
	}
	var entry raft.Log
	if r.raft.Log().GetLog(applied, &entry) == nil {
		r.asOf = entry.AppendedAt
	}
	for i := applied + 1; i <= last && r.draft.Err() == nil; i++ {
		entry = raft.Log{}
		if err := r.raft.Log().GetLog(i, &entry); err != nil {
			return errs.E(errs.Corrupt, "read Raft log", "", fmt.Errorf("entry %d: %w", i, err)).WithHint("use another survivor, or a backup")
		}
		if entry.Term < r.draft.State().Term {
			break // a later leader's snapshot has overruled the rest
		}
		r.draft.Apply(&entry)
		r.asOf = entry.AppendedAt
		if entry.Type == raft.LogCommand {
			r.unconfirmed++
		}
	}
	return r.draft.Err()
}
