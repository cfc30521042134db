package native

import (
	"context"
	"errors"
	"syscall"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/edit"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/ufs"
)

// editOver is Edit under write-back.
func (s *Service) editOver(ctx context.Context, at namespace.Place, r *edit.Request) (ufs.Info, error) {
	o := over{mount: at.Mount, op: &api.TreeOp{Volume: at.Mount.ID, Request: requestKey(r)}, paths: []string{r.Path}, awaited: true}
	name, ifTag := &api.TreeName{Path: []byte(r.Path)}, s.ownTag(ctx, r)
	switch r.Op {
	case edit.Mkdir, edit.Create:
		o.op.Change, o.imply = &api.TreeOp_Make{Make: makeOf(r, name)}, r.Parents
	case edit.Symlink:
		made := makeOf(r, name)
		if err := s.markLink(ctx, at.Mount, r.Path, made); err != nil {
			return ufs.Info{}, err
		}
		o.op.Change = &api.TreeOp_Make{Make: made}
	case edit.SetAttr:
		o.op.Change = &api.TreeOp_SetAttr{SetAttr: &api.TreeSetAttr{At: name, Attr: wire.FromChange(r.Attr), IfTag: ifTag}}
	case edit.Remove:
		o.op.Change = &api.TreeOp_Unlink{Unlink: &api.TreeUnlink{At: name, Dir: r.Dir, IfTag: ifTag}}
	case edit.Rename:
		o.op.Change = &api.TreeOp_Rename{Rename: &api.TreeRename{From: name, To: &api.TreeName{Path: []byte(r.To)}, NoReplace: r.NoReplace, IfTag: ifTag}}
		o.paths = append(o.paths, r.To)
	default:
		return ufs.Info{}, errs.Errorf(errs.Unsupported, "this master does not know the change number %d", r.Op)
	}
	result, err := s.changeOver(ctx, o)
	for copying := true; copying && err == nil; {
		copying, err = s.secure(ctx, at.Mount, o.op, result)
	}
	return s.edited(ctx, at, r, o.op, result, err)
}

// edited answers a request whose operation has ended.
func (s *Service) edited(ctx context.Context, at namespace.Place, r *edit.Request, op *api.TreeOp, result *api.TreeResult, err error) (ufs.Info, error) {
	after := r.Path
	if r.Op == edit.Rename {
		after = r.To
	}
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
		names := tree.Names(op)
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

// prune removes the directories that a removal has emptied, if it asks for that. One stays that has
// attributes of its own, or that the caller may not remove.
func (s *Service) prune(ctx context.Context, at namespace.Place, r *edit.Request) error {
	for below, _ := ufs.Split(at.Path); r.Prune && !namespace.IsFileSystem(at.Mount) && below != ""; below, _ = ufs.Split(below) {
		var idle bool
		dir := absolute(at.Mount, below)
		err := s.Store.Trees(func(t *tree.Tx) error {
			n := t.At(at.Mount.ID, below)
			idle = n.GetPlain() && !t.HasChildren(n)
			return nil
		})
		if err != nil || !idle || authz.CallerOf(ctx).Rights.Authorize(access.Change{Path: dir}) != nil {
			return err
		}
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
		if n := t.At(at.Mount.ID, find(t, access.Read, at.Mount.ID, at.Path).Path); n.Exists() {
			all = t.Xattrs(n.ID)
		}
		return nil
	})
	if err != nil || all != nil {
		return all, err
	}
	return s.keptXattrs(ctx, at)
}
