package native

import (
	"cmp"
	"context"
	"crypto/rand"
	"time"

	"millrace/api"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/ufs"
)

// renameTimeout bounds the two steps of such a rename, which go on without their caller.
const renameTimeout = 30 * time.Second

// renameBelow has a file system rename a directory of which the tree holds only a part, and then the
// tree follow. If the leader is lost in between, checks make the tree follow instead.
func (s *Service) renameBelow(ctx context.Context, o *over, asked []string) (*api.TreeResult, error) {
	m, rename := o.mount, o.op.GetRename()
	from, to := string(rename.GetFrom().GetPath()), string(rename.GetTo().GetPath())
	isRefusal := func(k *api.PendingKey) bool { return k.GetState() != api.PendingKey_STATE_CONFLICT }
	if err := cmp.Or(s.flush(ctx, m, from, isRefusal), s.flush(ctx, m, s.firstMissing(m.ID, to), isRefusal)); err != nil {
		return nil, err
	} else if err := s.renaming.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.renaming.Release(1)
	resume, err := s.Uploader.Pause(ctx, m, from, to)
	if err != nil {
		return nil, err
	}
	defer resume()
	if _, err := s.look(ctx, o, asked); err != errNotHeld { //nolint:errorlint // not any of its kind
		return &api.TreeResult{Outdated: true}, nil // so the change begins again
	} else if err := cmp.Or(s.Raft.Confirm(ctx), s.Store.Trees(func(t *tree.Tx) error { return t.CheckCarry(o.op, from, to) })); err != nil {
		return nil, err
	}
	if s.hasExpired(o.op.GetStamp()) {
		return s.apply(ctx, m, o.op) // which says so
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), renameTimeout)
	defer cancel()
	if err := s.renameInStore(ctx, namespace.Place{Mount: m, Path: from}, to, rename.GetNoReplace()); err != nil {
		return nil, &namespace.UFSError{Err: err}
	}
	rename.MadeBelow = true
	o.op.Below.Seen, _ = s.counter() // it is too late to look again; damage fails the operation too
	result, err := s.apply(ctx, m, o.op)
	if result.GetOutdated() || result.GetExpired() {
		return nil, errs.Errorf(errs.Unknown, "the under-store has renamed it, but it was changed through the cluster at the same time").WithHint("check both names")
	}
	return result, err
}

// firstMissing returns the topmost directory above p that the file system lacks, or in whose place it
// still has a file; p if there is none.
func (s *Service) firstMissing(volume uint64, p string) string {
	_ = s.Store.Trees(func(t *tree.Tx) error { // damage fails the operation too
		for dir, _ := ufs.Split(p); dir != ""; dir, _ = ufs.Split(dir) {
			if t.Key(volume, dir).IsPending() || t.At(volume, dir).Exists() && len(t.Key(volume, dir+"/").GetTag()) == 0 {
				p = dir
			}
		}
		return nil
	})
	return p
}

func (s *Service) renameInStore(ctx context.Context, from namespace.Place, to string, noReplace bool) error {
	there, err := s.Namespace.Below(ctx, namespace.Place{Mount: from.Mount, Path: to})
	if err != nil {
		return err
	}
	over := ufs.Absent
	switch {
	case there.Type == 0:
	case noReplace:
		return errs.Exists
	case there.Version() != ufs.DirVersion:
		return errs.NotDir
	default:
		over = ufs.DirVersion // any but Absent lets it replace an empty directory
	}
	dir, err := s.Namespace.Below(ctx, from)
	if err != nil || dir.Version() != ufs.DirVersion {
		return cmp.Or[error](err, errs.NotFound)
	}
	return s.withWriter(ctx, from.Mount, func(w ufs.Writer) error {
		_, err := w.Rename(ctx, dir, ufs.Draft{Path: to, ID: rand.Text()}, over)
		// After a refusal the last listing stays right. During an outage it is all that shows these names.
		if kind := errs.KindOf(err); kind != errs.NotEmpty && kind != errs.Permission && kind != errs.ReadOnly {
			s.Namespace.Wrote(nil, []string{absolute(from.Mount, from.Path), absolute(from.Mount, to)})
		}
		return err
	})
}
