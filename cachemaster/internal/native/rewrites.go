package native

import (
	"cmp"
	"context"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
)

// keptPage bounds the versions of one answer.
const keptPage = 64

// recoverable returns a kept version if its writer has ended and the caller may write its path. A
// local user must also own it, as any removed file.
func (s *Server) recoverable(ctx context.Context, t *tree.Tx, k *api.TreeKept) (f found, ok bool) {
	m, err := s.mount(k.GetInode().GetVolume())
	f = found{tree.Inode{ID: k.GetNumber(), TreeInode: k.GetInode()}, m, string(k.GetInode().GetName())}
	return f, err == nil && t.Session(k.GetSession()) == nil &&
		authz.CallerOf(ctx).Rights.May(access.Write, absolute(m, f.path)) && !s.Modes.For(ctx).Hides(f.Inode)
}

// ListKept implements api.TreeServiceServer.
func (s *Server) ListKept(ctx context.Context, r *api.ListKeptRequest) (*api.ListKeptReply, error) {
	var files []found
	reply := &api.ListKeptReply{}
	err := s.read(ctx, func(t *tree.Tx) error {
		for id, k := range t.AllKept(r.GetAfter() + 1) {
			f, ok := s.recoverable(ctx, t, k)
			if !ok {
				continue
			}
			since := time.Unix(0, cmp.Or(k.GetSinceNs(), s.Clock.Now().UnixNano()))
			reply.Kept = append(reply.Kept, &api.KeptVersion{Id: id, BaseTag: k.GetBaseTag(), SinceMs: since.UnixMilli(), UntilMs: since.Add(tree.KeepFor).UnixMilli()})
			if files = append(files, f); len(files) == keptPage {
				break
			}
		}
		return nil
	})
	for i := 0; i < len(files) && err == nil; i++ { // the modes of what has the path now do not count
		reply.Kept[i].Entry, err = s.entry(access.WithAccount(ctx, nil), files[i].mount, files[i].Inode, files[i].path, true)
	}
	return reply, err
}

// DiscardKept implements api.TreeServiceServer. One that is gone is no error, since the call may be repeated.
func (s *Server) DiscardKept(ctx context.Context, r *api.DiscardKeptRequest) (*api.DiscardKeptReply, error) {
	var exists bool
	err := s.read(ctx, func(t *tree.Tx) error {
		k := t.Kept(r.GetId())
		if exists = k != nil; !exists {
			return nil
		}
		f, ok := s.recoverable(ctx, t, k)
		if !ok {
			return errs.Errorf(errs.Permission, "the caller cannot recover that version").WithHint("`millrace recovery ls` shows the IDs")
		}
		authz.CallerOf(ctx).Target = absolute(f.mount, f.path)
		return nil
	})
	if err == nil && exists {
		_, err = s.apply(ctx, fsm.Mount{}, &api.TreeOp{Change: &api.TreeOp_Purge{Purge: &api.TreePurge{Kept: r.GetId()}}})
	}
	return &api.DiscardKeptReply{}, err
}
