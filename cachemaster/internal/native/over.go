package native

import (
	"cmp"
	"context"
	"path"
	"slices"
	"syscall"

	"github.com/cespare/xxhash/v2"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/invalidation"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/ufs"
)

// over is a change of a tree that lies over an under-store. It was authorized.
type over struct {
	mount fsm.Mount
	op    *api.TreeOp // its names have paths of the namespace
	paths []string    // that it is about, in the namespace
	imply bool        // missing directories above its last name come about

	subscriber string // of the writer
	principal  string // of a writer that is no mount
	awaited    bool   // the caller itself waits for those who hold the names
}

// changeOver makes a change, and returns when other mounts see it.
func (s *Service) changeOver(ctx context.Context, o over) (*api.TreeResult, error) {
	if !s.Raft.Leading() { // the under-store is not to be asked in vain
		if err := s.Raft.Confirm(ctx); err != nil {
			return nil, err
		}
	}
	if rename := o.op.GetRename(); rename != nil {
		rename.MadeBelow = false
	}
	o.op.Writer = xxhash.Sum64String(cmp.Or(o.subscriber, o.principal, authz.CallerOf(ctx).Rights.Name)) | 1
	var asked []string
	for _, at := range tree.Names(o.op) {
		asked = append(asked, string(at.GetPath()))
		s.Invalidations.Hold(o.subscriber, string(at.GetPath()), scopeOf(o.op))
	}
	if len(asked) > 0 {
		s.recheck(ctx, &o, asked[0])
	}
	for {
		var result *api.TreeResult
		implied, err := s.look(ctx, &o, asked)
		switch {
		case err == errNotHeld && namespace.IsFileSystem(o.mount) && !o.op.GetRename().GetExchange(): //nolint:errorlint // not any of its kind
			if err = s.checkModes(ctx, o.mount, o.op); err == nil {
				result, err = s.renameBelow(access.WithAccount(ctx, nil), &o, asked)
			}
		case err != nil:
			return nil, cmp.Or(s.Raft.Confirm(ctx), err)
		default:
			result, err = s.apply(ctx, o.mount, o.op)
		}
		if err != nil || result.GetExpired() {
			return result, err
		} else if !result.GetOutdated() {
			if o.op.GetUnlink() != nil || o.op.GetRename() != nil {
				s.removed.Add(asked[0], struct{}{})
			}
			return result, s.publish(ctx, &o, result, implied)
		}
	}
}

// scopeOf returns what the writer of a change knows afterwards: that a new directory is empty, too.
func scopeOf(op *api.TreeOp) invalidation.Scope {
	if op.GetMake().GetType() == syscall.S_IFDIR {
		return invalidation.Children
	}
	return invalidation.Name
}

// look gives the operation its paths below the mount, and what the under-store has there. It returns
// the directories that come about.
func (s *Service) look(ctx context.Context, o *over, asked []string) (implied []string, _ error) {
	v, op, answered := &survey{Service: s, mount: o.mount, below: &api.TreeBelow{}}, o.op, false
	err := s.Store.Trees(func(t *tree.Tx) error {
		v.below.Seen, answered = t.Counter(), s.isAnswered(t, op)
		return nil
	})
	op.Below = v.below
	for i, at := range tree.Names(op) {
		p, _ := nspath.Rel(asked[i], string(o.mount.Path))
		if at.Path = []byte(p); err != nil || answered {
			continue
		}
		if err = s.checkPlace(o, asked[i]); err == nil {
			p, err = v.name(ctx, p, o.imply && i == len(asked)-1)
			if string(at.GetPath()) != p { // the holder has dropped the answers about another name
				at.Path, op.Holder = []byte(p), 0
			}
		}
	}
	if err != nil || answered {
		return nil, err
	}
	for _, h := range v.held {
		if dir, _ := ufs.Split(h.Path); h.Info.Type == 0 && !h.New && op.GetSetAttr() == nil {
			s.Namespace.Writing(ctx, namespace.Place{Mount: o.mount, Path: dir})
		}
	}
	return v.implied, v.check(ctx, op)
}

func (s *Service) isAnswered(t *tree.Tx, op *api.TreeOp) bool {
	return op.GetStamp() != nil && t.Applied(op.GetStamp()) || t.Committed(op) != nil ||
		len(op.GetRequest()) > 0 && t.Answered(op.GetRequest(), s.Clock.Now().UnixNano()) != nil
}

// checkPlace refuses a name that another under-store has, or would lose.
func (s *Service) checkPlace(o *over, p string) error {
	switch at, _ := s.Namespace.PlaceOf(p); {
	case o.op.GetSetAttr() == nil && s.Namespace.HoldsMounts(p) && o.op.GetUnlink() == nil && o.op.GetRename() == nil:
		return errs.Exists
	case o.op.GetSetAttr() == nil && s.Namespace.HoldsMounts(p):
		return errs.Errorf(errs.Busy, "an under-store is bound at or below %s", p).WithHint("`millrace ufs rm` unbinds it")
	case at.Mount.ID != o.mount.ID:
		return errOtherVolume
	}
	return ufs.CheckNotIndex(o.mount.URI, p)
}

// check refuses an operation for reasons that the tree cannot know.
func (s *survey) check(ctx context.Context, op *api.TreeOp) error {
	names := tree.Names(op)
	if len(names) == 0 || op.GetSetAttr() != nil {
		return nil
	}
	if s.mount.Options[ufs.OptionWrite] != ufs.WriteBack { // its tree is about to go
		kind := cmp.Or(op.GetMake().GetType(), syscall.S_IFREG)
		if err := namespace.CheckStorable(s.mount.URI, kind, op.GetLink() != nil); err != nil {
			return err
		}
	}
	last := string(names[len(names)-1].GetPath())
	switch rename := op.GetRename(); {
	case op.GetUnlink().GetDir():
		return s.checkEmpty(ctx, last)
	case op.GetUnlink() != nil:
		return nil
	case op.GetMake().GetType() == syscall.S_IFDIR:
		return s.checkNew(last + "/")
	case rename == nil:
		return s.checkNew(last)
	case string(rename.GetFrom().GetPath()) == last:
		return nil
	}
	return s.checkRename(ctx, op.GetRename(), string(names[0].GetPath()), last)
}

func (s *survey) checkRename(ctx context.Context, op *api.TreeRename, from, to string) error {
	if err := s.checkNew(to); err != nil || s.held[0].Info.Type == ufs.File && !op.GetExchange() {
		return err // the tree refuses a directory in the way of a file
	}
	var err error
	if op.GetExchange() {
		err = s.checkMoved(ctx, to, from)
	} else if moved, _ := s.stat(ctx, from); moved.Info.Version() == ufs.DirVersion && !op.GetNoReplace() {
		err = s.checkEmpty(ctx, to)
	}
	if err != nil {
		return err
	}
	return s.checkMoved(ctx, from, to)
}

// publish tells of a change that was made.
func (s *Service) publish(ctx context.Context, o *over, result *api.TreeResult, implied []string) error {
	var paths, dirs, trees []string
	for _, at := range tree.Names(o.op) {
		p := absolute(o.mount, string(at.GetPath()))
		paths, dirs = append(paths, p), append(dirs, path.Dir(p))
	}
	named := len(paths) > 0 || len(o.paths) > 1 || inodeOf(result).IsDir() // else a file has changed, by its inode
	if !slices.Equal(paths, o.paths) {
		paths = append(paths, o.paths...)
	}
	if reachesBelow(o.op, inodeOf(result)) {
		paths, trees = nil, paths
	}
	if o.op.GetSetAttr().GetAttr().GetMtimeNs() != 0 && inodeOf(result).IsDir() {
		s.Uploader.Retimed(o.mount, result.GetId())
	}
	s.Invalidations.NewDirs(implied)
	s.Invalidations.Written(slices.Concat(paths, dirs, implied), trees)
	if named && !o.awaited {
		if err := s.Invalidations.AwaitHolders(ctx, o.subscriber, paths, trees); err != nil {
			return err
		}
	}
	if o.mount.Options[ufs.OptionWrite] == ufs.WriteBack || leavesOpen(o.op) || result.GetNeedsCopyUp() {
		return nil
	}
	return s.writeThrough(ctx, o.mount, slices.Concat(paths, trees))
}

// leavesOpen reports whether a close is to follow an operation.
func leavesOpen(op *api.TreeOp) bool {
	return op.GetMake().GetOpen() || op.GetCommit().GetOpen() || op.GetRange() != nil
}

// reachesBelow reports whether an operation on n outdates what is cached below its names.
func reachesBelow(op *api.TreeOp, n tree.Inode) bool {
	return n.IsDir() && (op.GetRename() != nil || modes.Closes(op.GetSetAttr().GetAttr())) || op.GetRename().GetExchange() || op.GetUnlink().GetDir()
}
