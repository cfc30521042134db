package cachemaster

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"os"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/backup"
	"millrace/internal/errs"
)

// Restore fills a data directory without state from a backup. The master then leads alone.
func (o Offline) Restore(ctx context.Context, file string) (s Salvage, err error) {
	f, err := os.Open(file)
	if err != nil {
		return s, errs.Wrap(err, "read backup", file)
	}
	defer f.Close()
	head, rest, err := backup.Read(f)
	if err != nil {
		return s, errs.Wrap(err, "read backup", file)
	}
	err = o.withDraft(func(r *newCluster) error {
		r.asOf = head.Taken
		if err := r.checkEmpty(); err != nil {
			return err
		}
		if err := r.draft.Import(head.Tables); err != nil {
			return errs.Wrap(err, "read backup", file)
		}
		if err := r.check(ctx); err != nil {
			return err
		}
		if err := r.restoreItems(ctx, rest); err != nil {
			return err
		}
		s = r.describe(ctx)
		return r.commit(byRestore)
	})
	return s, errs.Wrap(err, "restore into", o.DataDir)
}

// checkEmpty refuses a directory with state. What a master left that only waited for the
// others is none, and neither is what an interrupted restore left.
func (r *newCluster) checkEmpty() error {
	if r.raft.Origin.Unfinished == byRestore {
		return nil
	}
	used, err := r.raft.HasState()
	if err != nil {
		return err
	}
	if !used {
		err = r.readStoredState(func(st *fsm.State, _ []fsm.Table, _ iter.Seq[fsm.Table]) error {
			used = st.Index > 0
			return nil
		})
	}
	if err != nil || !used {
		return err
	}
	return errs.E(errs.Exists, "", "", errors.New("it holds the state of a master")).
		WithHint("move that away, or continue from it with `millrace masters recover`")
}

func (r *newCluster) restoreItems(ctx context.Context, d *json.Decoder) error {
	for ctx.Err() == nil {
		var f backup.Item
		if err := d.Decode(&f); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return errs.E(errs.Corrupt, "read backup", "", err)
		}
		var err error
		if f.Trees != nil {
			err = r.draft.Import([]fsm.Table{*f.Trees})
		} else {
			err = r.files.Put(ctx, f.Name, f.Content)
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}
