package native

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/dirlease"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/session"
	"millrace/ufs"
)

// How answers get read leases, and how changes recall them; see package dirlease.

// RenewLeases implements api.SessionServiceServer.
func (s *Server) RenewLeases(ctx context.Context, r *api.RenewLeasesRequest) (*api.RenewLeasesReply, error) {
	if len(r.GetUsed()) > session.MaxOpen {
		return nil, errs.Errorf(errs.Invalid, "a renewal may name up to %d files", session.MaxOpen)
	}
	s.use.noteAll(s.Clock.Now(), r.GetUsed()...)
	s.DirLeases.Leave(r.GetLeft())
	reply := &api.RenewLeasesReply{ValidMs: dirlease.HolderTerm.Milliseconds()}
	if r.GetSession() == 0 {
		return reply, nil
	}
	s.DirLeases.Confirm(r.GetHolder())
	var name string
	err := s.read(ctx, func(t *tree.Tx) error {
		own := t.Session(r.GetSession())
		name, reply.Expired = string(own.GetName()), own == nil || isOthers(t, authz.CallerOf(ctx), r.GetSession())
		return nil
	})
	switch {
	case err != nil || reply.GetExpired():
	case !s.leases.isCurrent(r.GetSession()): // see TakeOver
		err = errs.Errorf(errs.Busy, "the session is about to expire")
	case r.GetHolder() == 0:
		reply.Holder, err = s.DirLeases.Join(name, s.Modes.For(ctx) != nil)
	default:
		var lost bool
		if reply.Recalled, lost = s.DirLeases.Renew(ctx, r.GetHolder()); !lost {
			reply.Holder = r.GetHolder()
		}
	}
	return reply, err
}

// TakeOver is for a new leader, before it serves. Every holder has a session that outlasts its leases.
func (s *Service) TakeOver() {
	var clients []uint64
	_ = s.Store.Trees(func(t *tree.Tx) error { // damage stops this master
		clients = slices.DeleteFunc(t.Sessions(), func(id uint64) bool { return t.Session(id).GetWorker() != "" })
		return nil
	})
	s.DirLeases.Reset(clients...)
}

// grant returns the directory under whose lease a holder may cache an answer about f; 0 if it may not.
func (s *Service) grant(ctx context.Context, t *tree.Tx, holder uint64, f found) (dir uint64) {
	if holder == 0 || !f.Exists() || !s.offersLeases(ctx, f.mount) || !t.Leasable(f.Inode, f.path) {
		return 0
	}
	dir, p, file := f.ID, f.path, uint64(0)
	if !f.IsDir() {
		dir, file = f.GetParent(), f.ID
		p, _ = ufs.Split(p)
	}
	if !s.DirLeases.Grant(holder, absolute(f.mount, p), dir, file) {
		return 0
	}
	return dir
}

// offersLeases is false for a tree that is being emptied, and where the modes of another under-store apply to the caller.
func (s *Service) offersLeases(ctx context.Context, m fsm.Mount) bool {
	if m.Back != nil && m.Options[ufs.OptionWrite] != ufs.WriteBack {
		return false
	}
	isAbove := func(other fsm.Mount) bool { return nspath.StrictlyWithin(string(m.Path), string(other.Path)) }
	return s.Modes.For(ctx) == nil || !slices.ContainsFunc(s.Raft.State().Mounts, isAbove)
}

// mayList reports whether modes let the caller cache the names of a directory. It follows the grant, since a change
// of them recalls only what is leased.
func (s *Service) mayList(ctx context.Context, dir uint64) bool {
	return s.Modes.For(ctx).Inode(ctx, dir, access.MayRead|access.MaySearch) == nil
}

// setLease marks an entry, which may be nil. A file that the caller may not read stays uncached, since the
// groups of a user change unseen.
func setLease(e *api.Entry, holder, dir uint64) {
	if dir != 0 && (e.GetType() == api.FileType_FILE_TYPE_DIR || len(e.GetTicket()) > 0) {
		e.Lease, e.Holder = dir, holder
	}
}

// isUnchanged reports whether the trees still have n as it is.
func isUnchanged(t *tree.Tx, n tree.Inode) bool {
	now, err := t.Inode(n.ID)
	return err == nil && proto.Equal(now.TreeInode, n.TreeInode)
}

// propose commits an operation when nobody uses a cached answer that it may outdate.
func (s *Service) propose(ctx context.Context, op *api.TreeOp) (*api.TreeResult, error) {
	if !s.Raft.Leading() { // else TakeOver might follow the wait
		if err := s.Raft.Confirm(ctx); err != nil {
			return nil, err
		}
	}
	holder, outcome := op.GetHolder(), dirlease.NotProposed
	var change *dirlease.Change
	err := s.Store.Trees(func(t *tree.Tx) error {
		change = s.DirLeases.Begin(holder, s.scopeIn(t, op))
		return nil
	})
	if change == nil {
		return nil, err
	}
	defer func() { change.End(outcome) }()
	if err := cmp.Or(err, change.Await(ctx), s.spareUsed(op)); err != nil {
		return nil, err
	}
	op.Holder = 0
	result, err := s.Raft.ApplyTree(ctx, op)
	switch op.Holder = holder; {
	case errors.Is(err, errs.NoSpace), errors.Is(err, errs.Invalid): // it was refused before the log
	case err != nil:
		outcome = dirlease.Uncertain
	case op.GetRename().GetExchange(), op.GetRename() != nil && inodeOf(result).IsDir():
		outcome = dirlease.MovedDir
	default:
		outcome = dirlease.Applied
	}
	return result, err
}

// scopeIn returns the effects of an operation by their paths in the namespace.
func (s *Service) scopeIn(t *tree.Tx, op *api.TreeOp) dirlease.Scope {
	e, volume := t.Effects(op), op.GetVolume()
	if l := op.GetLock(); l != nil { // which names none
		n, _ := t.Inode(t.Held(tree.Lock{Session: op.GetStamp().GetSession(), TreeLock: l}).GetInode())
		volume = n.GetVolume()
	}
	m, _ := s.Raft.State().MountByID(volume)
	for _, paths := range [][]string{e.Dirs, e.Parents, e.Trees, e.Removed, e.Closed} {
		for i, p := range paths {
			paths[i] = absolute(m, p)
		}
	}
	return dirlease.Scope(e)
}

// spareUsed keeps in the tree of write-back those files whose use has come to light with a recall.
func (s *Service) spareUsed(op *api.TreeOp) error {
	steps := op.GetKeySteps().GetSteps()
	if len(steps) == 0 || steps[0].GetKind() != api.TreeKeyStep_KIND_TIDY {
		return nil
	}
	return s.Store.Trees(func(t *tree.Tx) error {
		for _, step := range steps {
			if k := t.Key(op.GetVolume(), string(step.GetKey())); k.MayLeave(op.GetTimeNs()) {
				n := t.InodeOf(k)
				step.InUse = step.GetInUse() || n.Exists() && s.use.isOpen(n, s.Clock.Now())
			}
		}
		return nil
	})
}
