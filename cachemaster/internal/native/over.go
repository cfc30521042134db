package native

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"syscall"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/edit"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/invalidation"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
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
	var asked []string
	for _, at := range tree.Names(o.op) {
		asked = append(asked, string(at.GetPath()))
		s.Invalidations.Hold(o.subscriber, string(at.GetPath()), scopeOf(o.op))
	}
	for {
		var result *api.TreeResult
		implied, err := s.look(ctx, &o, asked)
		switch {
		case err == errNotHeld && namespace.IsFileSystem(o.mount) && !o.op.GetRename().GetExchange(): //nolint:errorlint // not any of its kind
			result, err = s.renameBelow(ctx, &o, asked)
		case err != nil:
			return nil, cmp.Or(s.Raft.Confirm(ctx), err)
		default:
			result, err = s.apply(ctx, o.mount, o.op)
		}
		if err != nil || result.GetExpired() {
			return result, err
		} else if !result.GetOutdated() {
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
			at.Path = []byte(p)
		}
	}
	if err != nil || answered {
		return nil, err
	}
	return v.implied, v.check(ctx, op)
}

func (s *Service) isAnswered(t *tree.Tx, op *api.TreeOp) bool {
	return op.GetStamp() != nil && t.Applied(op.GetStamp()) || len(op.GetRequest()) > 0 && t.Answered(op.GetRequest(), s.Clock.Now().UnixNano()) != nil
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
	return nil
}

// check refuses an operation for reasons that the tree cannot know.
func (s *survey) check(ctx context.Context, op *api.TreeOp) error {
	names := tree.Names(op)
	if len(names) == 0 || op.GetSetAttr() != nil {
		return nil
	}
	last := string(names[len(names)-1].GetPath())
	switch rename := op.GetRename(); {
	case op.GetUnlink().GetDir():
		return s.checkEmpty(ctx, last)
	case op.GetUnlink() != nil:
		return nil
	case rename == nil:
		return s.checkNew(last)
	case string(rename.GetFrom().GetPath()) == last:
		return nil
	}
	target := s.checkEmpty
	if op.GetRename().GetExchange() {
		target = s.checkHeld
	} else if from, _ := s.stat(ctx, string(names[0].GetPath())); from.Info.Version() != ufs.DirVersion || op.GetRename().GetNoReplace() {
		target = func(context.Context, string) error { return nil } // the tree refuses a directory in the way
	}
	if err := cmp.Or(s.checkNew(last), target(ctx, last)); err != nil {
		return err
	}
	return s.checkHeld(ctx, string(names[0].GetPath()))
}

// publish tells of a change that was made.
func (s *Service) publish(ctx context.Context, o *over, result *api.TreeResult, implied []string) error {
	var paths, dirs, trees []string
	for _, at := range tree.Names(o.op) {
		p := absolute(o.mount, string(at.GetPath()))
		paths, dirs = append(paths, p), append(dirs, path.Dir(p))
		if dir, _ := ufs.Split(string(at.GetPath())); o.op.GetSetAttr() == nil && !s.isNew(o.mount, dir) {
			s.Namespace.Writing(ctx, namespace.Place{Mount: o.mount, Path: dir})
		}
	}
	named := len(paths) > 0 || inodeOf(result).IsDir()
	if !slices.Equal(paths, o.paths) {
		paths = append(paths, o.paths...)
	}
	if rename := o.op.GetRename(); rename != nil && (inodeOf(result).IsDir() || rename.GetExchange()) || o.op.GetUnlink().GetDir() {
		paths, trees = nil, paths
	}
	s.Invalidations.NewDirs(implied)
	s.Invalidations.Written(slices.Concat(paths, dirs, implied), trees)
	if named && !o.awaited {
		if err := s.Invalidations.AwaitHolders(ctx, o.subscriber, paths, trees); err != nil {
			return err
		}
	}
	if o.mount.Options[ufs.OptionWrite] == ufs.WriteBack || o.op.GetMake().GetOpen() || o.op.GetCommit().GetOpen() || result.GetNeedsCopyUp() {
		return nil
	}
	return s.writeThrough(ctx, o.mount, slices.Concat(paths, trees))
}

func (s *Service) isNew(m fsm.Mount, dir string) bool {
	h, _ := Overlay{s}.Find(m, dir)
	return h.New
}

// editOver is Edit under write-back.
func (s *Service) editOver(ctx context.Context, at namespace.Place, r *edit.Request) (ufs.Info, error) {
	o := over{mount: at.Mount, op: &api.TreeOp{Volume: at.Mount.ID, Request: requestKey(r)}, paths: []string{r.Path}, awaited: true}
	name, ifTag, after := &api.TreeName{Path: []byte(r.Path)}, s.ownTag(ctx, r), r.Path
	switch r.Op {
	case edit.Mkdir:
		o.op.Change, o.imply = &api.TreeOp_Make{Make: &api.TreeMake{At: name, Type: syscall.S_IFDIR, Attr: wire.FromChange(r.Attr)}}, r.Parents
	case edit.Symlink:
		o.op.Change = &api.TreeOp_Make{Make: &api.TreeMake{At: name, Type: syscall.S_IFLNK, Attr: wire.FromChange(r.Attr), Target: []byte(r.To)}}
	case edit.SetAttr:
		o.op.Change = &api.TreeOp_SetAttr{SetAttr: &api.TreeSetAttr{At: name, Attr: wire.FromChange(r.Attr), IfTag: ifTag}}
	case edit.Remove:
		o.op.Change = &api.TreeOp_Unlink{Unlink: &api.TreeUnlink{At: name, Dir: r.Dir, IfTag: ifTag}}
	case edit.Rename:
		o.op.Change = &api.TreeOp_Rename{Rename: &api.TreeRename{From: name, To: &api.TreeName{Path: []byte(r.To)}, NoReplace: r.NoReplace, IfTag: ifTag}}
		o.paths, after = append(o.paths, r.To), r.To
	default:
		return ufs.Info{}, errs.Errorf(errs.Unsupported, "this master does not know the change number %d", r.Op)
	}
	result, err := s.changeOver(ctx, o)
	switch n := inodeOf(result); {
	case r.Op == edit.Mkdir && r.Parents && errors.Is(err, errs.Exists), err == nil && r.Op != edit.Remove && n.Type() == syscall.S_IFLNK:
		if f, failure := s.Namespace.Stat(ctx, after, false); failure == nil && (err == nil || f.Info.Type == ufs.Dir) {
			return f.Info, nil
		}
		return infoOf(n, at.Path), err
	case err != nil:
		return ufs.Info{}, err
	case r.Op == edit.Remove:
		return ufs.Info{}, s.prune(ctx, at, r)
	default:
		names := tree.Names(o.op)
		return infoOf(n, string(names[len(names)-1].GetPath())), nil
	}
}

// ownTag returns the condition of a request. A link has the version of what it leads to, so that is
// compared here.
func (s *Service) ownTag(ctx context.Context, r *edit.Request) []byte {
	if r.IfVersion == "" {
		return nil
	}
	if f, _ := s.Namespace.Stat(ctx, r.Path, false); ufs.IsLinkVersion(f.Info.Version()) && f.Info.Tag == r.IfVersion {
		return nil
	}
	return []byte(r.IfVersion)
}

// prune removes the directories that a removal has emptied, if it asks for that.
func (s *Service) prune(ctx context.Context, at namespace.Place, r *edit.Request) error {
	for dir := path.Dir(r.Path); r.Prune && !namespace.IsFileSystem(at.Mount) && nspath.StrictlyWithin(dir, string(at.Mount.Path)); dir = path.Dir(dir) {
		op := &api.TreeOp{Change: &api.TreeOp_Unlink{Unlink: &api.TreeUnlink{At: &api.TreeName{Path: []byte(dir)}, Dir: true}}}
		if _, err := s.changeOver(ctx, over{mount: at.Mount, op: op, paths: []string{dir}}); err != nil {
			break
		}
	}
	return ctx.Err()
}

func (s *Service) xattrsOver(ctx context.Context, at namespace.Place) (all map[string][]byte, _ error) {
	if _, err := s.Namespace.Stat(ctx, absolute(at.Mount, at.Path), false); err != nil {
		return nil, err
	}
	err := s.Store.Trees(func(t *tree.Tx) error {
		if n := t.At(at.Mount.ID, find(t, at.Mount.ID, at.Path).Path); n.Exists() {
			all = t.Xattrs(n.ID)
		}
		return nil
	})
	if err != nil || all != nil {
		return all, err
	}
	return s.keptXattrs(ctx, at)
}

// commitOver is Commit under write-back. c has authorized a commit by inode.
func (s *Server) commitOver(ctx context.Context, r *api.TreeCommitRequest, op *api.TreeOp, c *check) (*api.TreeChangeReply, error) {
	commit, m := op.GetCommit(), c.mount
	o, byName := over{mount: m, op: op, paths: c.paths, imply: true, subscriber: r.GetSubscriber()}, commit.GetInode() == 0
	if commit.At = nil; commit.GetCopyUp() {
		result, err := s.apply(ctx, m, op)
		if len(result.GetRewrite()) > 0 {
			err = nil
		}
		return &api.TreeChangeReply{Expired: result.GetExpired(), Rewrite: result.GetRewrite()}, err
	} else if byName {
		o.paths, commit.At = []string{string(r.GetPath())}, &api.TreeName{Path: []byte(s.target(ctx, m, string(r.GetPath())))}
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
		reply := &api.TreeChangeReply{CopyUp: &api.CopyUp{Inode: result.GetId()}}
		return reply, s.Store.Trees(func(t *tree.Tx) error {
			reply.CopyUp.Version = versionOf(t, m, inodeOf(result))
			return nil
		})
	case !byName || result.GetExpired():
		return s.changeReply(m, result, c.rights)
	}
	s.Stored(o.paths[0])
	e, err := s.Entry(&namespace.File{Path: o.paths[0], Mount: m, Info: infoOf(inodeOf(result), string(commit.GetAt().GetPath()))}, true)
	return &api.TreeChangeReply{Entry: e}, err
}

// target returns the file that a writer by path writes: where a link at p leads, if that is a file.
func (s *Service) target(ctx context.Context, m fsm.Mount, p string) string {
	f, err := s.Namespace.Stat(ctx, p, false)
	if err != nil || !ufs.IsLinkVersion(f.Info.Version()) {
		return p
	} else if to := absolute(m, f.Info.Path); to != p {
		return to
	} else if to, inside := namespace.LinkTarget(f.Info.Path, f.Info.Attr.Link); inside && f.Info.Attr.Inode == nil {
		return absolute(m, to)
	}
	return p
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
