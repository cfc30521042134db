package native

import (
	"cmp"
	"context"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/attr"
	"millrace/internal/nspath"
	"millrace/ufs"
)

// commitOver is Commit under write-back. c has authorized a commit by inode.
func (s *Server) commitOver(ctx context.Context, r *api.TreeCommitRequest, op *api.TreeOp, c *check) (*api.TreeChangeReply, error) {
	commit, m := op.GetCommit(), c.mount
	o, byName := over{mount: m, op: op, paths: c.paths, imply: true, subscriber: r.GetSubscriber(), principal: c.rights.Name}, commit.GetInode() == 0
	if commit.At = nil; byName {
		target, err := s.target(ctx, m, string(r.GetPath()))
		if o.paths, commit.At = []string{string(r.GetPath())}, (&api.TreeName{Path: []byte(target)}); err == nil {
			_, err = s.Modes.For(ctx).Commit(ctx, o.paths[0], attr.Change{}) // for the directories above it
		}
		if err != nil {
			return nil, cmp.Or(s.Raft.Confirm(ctx), err)
		}
	}
	if c.dropped { // which is news to the writer too
		o.paths, o.subscriber = append(o.paths, absolute(m, ufs.ConflictsDir)), ""
	}
	if room, err := s.awaitRoom(ctx, m, op); err != nil || !room {
		return &api.TreeChangeReply{Full: true}, err
	}
	result, err := s.changeOver(ctx, o)
	switch {
	case len(result.GetRewrite()) > 0:
		return &api.TreeChangeReply{Rewrite: result.GetRewrite()}, nil
	case err != nil:
		return nil, err
	case result.GetNeedsCopyUp():
		s.Namespace.Recheck(ctx, o.paths[0]) // if the object has gone, the next commit must know
		return s.askForCopyUp(m, result)
	case !byName || result.GetExpired():
		return s.changeReply(ctx, op, c, result)
	}
	s.Stored(o.paths[0])
	e, err := s.Entry(ctx, &namespace.File{Path: o.paths[0], Mount: m, Info: infoOf(inodeOf(result), string(commit.GetAt().GetPath()))}, true)
	return &api.TreeChangeReply{Entry: e}, err
}

// target returns the file that a writer by path writes: where a link at p leads, if that is a file.
func (s *Service) target(ctx context.Context, m fsm.Mount, p string) (string, error) {
	f, err := s.Namespace.Stat(ctx, p, false)
	if err != nil || !ufs.IsLinkVersion(f.Info.Version()) {
		return p, nil //nolint:nilerr // the commit looks again
	} else if to := absolute(m, f.Info.Path); to != p {
		below, _ := nspath.Rel(p, string(m.Path))
		to, err = (&survey{Service: s, mount: m, below: &api.TreeBelow{}}).end(ctx, below)
		return absolute(m, to), err
	} else if to, inside := namespace.LinkTarget(f.Info.Path, f.Info.Attr.Link); inside && f.Info.Attr.Inode == nil && !f.Info.Attr.Indexed {
		return absolute(m, to), nil
	}
	return p, nil
}

// awaitRoom reports whether pending_limit lets a commit in. The file's own bytes do not count, or it
// would be uploaded again and again while it grows.
func (s *Service) awaitRoom(ctx context.Context, m fsm.Mount, op *api.TreeOp) (bool, error) {
	limit, _ := ufs.ParsePendingLimit(m.Options) // it was checked when it was set
	if limit == 0 || len(op.GetCommit().GetExtents()) == 0 {
		return true, nil
	}
	var own int64
	var answered bool
	err := s.Store.Trees(func(t *tree.Tx) error {
		if n, _ := t.Inode(op.GetCommit().GetInode()); n.Exists() {
			own = t.Key(m.ID, t.Path(n.GetParent(), string(n.GetName()))).GetBytes()
		}
		answered = s.isAnswered(t, op)
		return nil
	})
	if err != nil || answered {
		return true, err
	}
	return s.Uploader.AwaitRoom(ctx, m, limit, own)
}
