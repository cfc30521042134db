package native

import (
	"context"
	"crypto/rand"
	"errors"

	"millrace/cachemaster/edit"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/session"
	"millrace/ufs"
)

// abandonTicks is for how long a provisional file stays when no session has it open. Together with its
// lease, a writer may be cut off for a minute.
const abandonTicks = 3 * leaseTicks

// admitProvisional refuses a provisional file with errs.Unsupported where its writer has to go by path. That
// is so behind a link that leads out of its grants, since a commit by inode is authorized by the real path.
func (s *Service) admitProvisional(ctx context.Context, at namespace.Place) error {
	return s.Store.Trees(func(t *tree.Tx) error {
		above, name := ufs.Split(at.Path)
		dir, _ := t.Resolve(at.Mount.ID, above, true) // the change itself reports a failure
		if dir.IsDir() && !authz.CallerOf(ctx).Rights.May(access.Write, absolute(at.Mount, t.Path(dir.ID, name))) {
			return errs.Unsupported
		}
		return nil
	})
}

// unheld has the provisional files that nobody has open, and for how many ticks that has been so.
type unheld map[uint64]int

// tick returns those of the next tick.
func (u unheld) tick(t *tree.Tx, open map[uint64]bool) unheld {
	next := make(unheld)
	for id := range t.Provisional() {
		if !open[id] {
			next[id] = u[id] + 1
		}
	}
	return next
}

// removeAbandoned removes the provisional files whose writers are gone.
func (s *Service) removeAbandoned(ctx context.Context, u unheld) error {
	ctx, cancel := context.WithTimeout(ctx, session.RenewEvery) // leases must go on
	defer cancel()
	for id, ticks := range u {
		if ticks <= abandonTicks {
			continue
		}
		if err := s.removeProvisional(ctx, id); err != nil && !errors.Is(err, errs.Stale) && !errors.Is(err, errs.NotFound) {
			return err
		}
	}
	return nil
}

// removeProvisional removes a name of a file, unless a commit comes first.
func (s *Service) removeProvisional(ctx context.Context, id uint64) error {
	var n tree.Inode
	var at namespace.Place
	err := s.Store.Trees(func(t *tree.Tx) (err error) {
		if n, err = t.Inode(id); n.GetProvisional() {
			at.Path = t.Path(n.GetParent(), string(n.GetName()))
			at.Mount, err = s.mount(n.GetVolume())
		}
		return err
	})
	if err != nil || !n.GetProvisional() {
		return err
	}
	r := edit.Request{ID: rand.Text(), Op: edit.Remove, Path: absolute(at.Mount, at.Path), IfVersion: n.Tag()}
	if _, err = s.Edit(ctx, at, r); err == nil {
		s.Log.InfoContext(ctx, "removed a new file whose writer is gone", "path", r.Path)
	}
	return err
}
