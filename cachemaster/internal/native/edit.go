package native

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"syscall"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/edit"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/ufs"
)

// requestSize is the length of an idempotency key, in bytes.
const requestSize = 16

// Edit implements edit.Trees.
func (s *Service) Edit(ctx context.Context, at namespace.Place, r edit.Request) (info ufs.Info, err error) {
	if r.Op == edit.Create {
		if err := s.admitProvisional(ctx, at); err != nil {
			return info, err
		}
	}
	if at.Mount.Back != nil {
		return s.editOver(ctx, at, &r)
	}
	if r.Op == edit.Mkdir && r.Parents {
		n, err := s.makeDirs(ctx, at.Mount, at.Path, wire.FromChange(r.Attr))
		return infoOf(n, at.Path), err
	}
	op, paths := &api.TreeOp{Request: requestKey(&r)}, []string{r.Path}
	after := at.Path
	if r.Op == edit.Rename {
		after, _ = nspath.Rel(r.To, string(at.Mount.Path))
		paths = append(paths, r.To)
	}
	var result *api.TreeResult
	err = s.prepare(ctx, func(t *tree.Tx) error {
		if result = t.Answered(op.GetRequest(), s.Clock.Now().UnixNano()); result != nil {
			return tree.Failure(result)
		}
		return resolve(t, at, after, &r, op)
	})
	if err == nil {
		err = s.markLink(ctx, at.Mount, r.Path, op.GetMake())
	}
	if err == nil && result == nil {
		result, err = s.apply(ctx, at.Mount, op)
	}
	if err != nil {
		return info, err
	}
	if s.announce(at.Mount, inodeOf(result), paths...); r.Op == edit.Remove {
		return info, nil
	}
	err = s.Store.Trees(func(t *tree.Tx) error {
		info = followed(t, inodeOf(result), after)
		return nil
	})
	return info, err
}

func requestKey(r *edit.Request) []byte {
	key := sha256.Sum256([]byte(r.ID + "\x00" + r.Path + "\x00" + r.To))
	return key[:requestSize]
}

// resolve puts into op the change by inodes that a request stands for. to is the new path of a
// rename, below the mount.
func resolve(t *tree.Tx, at namespace.Place, to string, r *edit.Request, op *api.TreeOp) error {
	volume := at.Mount.ID
	if r.Op == edit.Mkdir || r.Op == edit.Symlink || r.Op == edit.Create {
		name, err := nameOf(t, volume, at.Path)
		op.Change = &api.TreeOp_Make{Make: makeOf(r, name)}
		return err
	}
	n, err := t.Resolve(volume, at.Path, false)
	if err != nil {
		return err
	}
	var ifTag []byte
	if r.IfVersion != "" {
		if ifTag = []byte(n.Tag()); followed(t, n, at.Path).Tag != r.IfVersion {
			return errs.Errorf(errs.Stale, "it no longer has the version %q", r.IfVersion)
		}
	}
	name, err := nameOf(t, volume, at.Path)
	switch r.Op {
	case edit.SetAttr:
		op.Change = &api.TreeOp_SetAttr{SetAttr: &api.TreeSetAttr{Inode: n.ID, Attr: wire.FromChange(r.Attr), IfTag: ifTag}}
		return nil
	case edit.Remove:
		op.Change = &api.TreeOp_Unlink{Unlink: &api.TreeUnlink{At: name, Dir: r.Dir, IfTag: ifTag}}
		return err
	case edit.Rename:
		newName, newErr := nameOf(t, volume, to)
		op.Change = &api.TreeOp_Rename{Rename: &api.TreeRename{From: name, To: newName, NoReplace: r.NoReplace, IfTag: ifTag}}
		return cmp.Or(err, newErr)
	default:
		return errs.Errorf(errs.Unsupported, "this master does not know the change number %d", r.Op)
	}
}

// makeOf returns the operation for a request that makes an inode.
func makeOf(r *edit.Request, at *api.TreeName) *api.TreeMake {
	made := &api.TreeMake{At: at, Type: syscall.S_IFDIR, Attr: wire.FromChange(r.Attr)}
	if r.Op == edit.Symlink {
		made.Type, made.Target, made.Origin = syscall.S_IFLNK, []byte(r.To), []byte(r.Attr.Origin)
	}
	if r.Op == edit.Create {
		made.Type, made.Open, made.Provisional = syscall.S_IFREG, true, true
	}
	return made
}

// nameOf returns the last name of a path, in its directory. That of the root is taken.
func nameOf(t *tree.Tx, volume uint64, p string) (*api.TreeName, error) {
	if p == "" {
		return nil, errs.Exists
	}
	dirPath, name := ufs.Split(p)
	dir, err := t.Resolve(volume, dirPath, true)
	if errors.Is(err, errs.NotFound) {
		err = errs.Errorf(errs.NotFound, "there is no directory %s", dirPath)
	}
	return &api.TreeName{Dir: dir.ID, Name: []byte(name)}, err
}

// makeDirs returns the directory at a path. It makes what is missing, the last one with attributes.
func (s *Service) makeDirs(ctx context.Context, m fsm.Mount, p string, a *api.AttrChange) (n tree.Inode, _ error) {
	find := func(t *tree.Tx) (err error) {
		if n, err = t.Resolve(m.ID, p, true); err == nil && !n.IsDir() {
			return errs.Exists
		}
		return err
	}
	if err := s.prepare(ctx, find); !errors.Is(err, errs.NotFound) {
		return n, err
	}
	dirPath, name := ufs.Split(p)
	dir, err := s.makeDirs(ctx, m, dirPath, nil)
	if err != nil {
		return n, err
	}
	made := &api.TreeMake{At: &api.TreeName{Dir: dir.ID, Name: []byte(name)}, Type: syscall.S_IFDIR, Attr: a}
	result, err := s.apply(ctx, m, &api.TreeOp{Change: &api.TreeOp_Make{Make: made}})
	if errors.Is(err, errs.Exists) && s.Store.Trees(find) == nil { // somebody else was faster
		return n, nil
	}
	return inodeOf(result), err
}

// Xattrs implements edit.Trees.
func (s *Service) Xattrs(ctx context.Context, at namespace.Place) (all map[string][]byte, err error) {
	if at.Mount.Back != nil {
		return s.xattrsOver(ctx, at)
	}
	err = s.Store.Trees(func(t *tree.Tx) error {
		n, err := t.ResolveToRead(at.Mount.ID, at.Path, false)
		all = t.Xattrs(n.ID)
		return err
	})
	return all, err
}
