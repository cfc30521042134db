package native

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"syscall"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

var errNotHeld error = errs.Errorf(errs.CrossStore, "the under-store cannot rename a directory, and has files in it that were not written lately through the cluster").
	WithHint("move the files one by one, as mv and `millrace mv` do")

var errTooManyLinks error = errs.Errorf(errs.NotFound, "it leads through too many symbolic links")

// survey finds out what an under-store has at the names of one change of its tree.
type survey struct {
	*Service

	mount   fsm.Mount
	below   *api.TreeBelow
	held    []namespace.Held // what the tree has at each name
	implied []string         // the directories that the change brings about, in the namespace
}

// name looks at a path and the directories above it, and returns it without the links on the way.
// With imply, missing directories come about.
func (s *survey) name(ctx context.Context, p string, imply bool) (string, error) {
	for range tree.MaxFollowed {
		h, err := s.findFor(access.Write, s.mount, p)
		if err == nil && h.Info.Type != 0 && !h.Pending {
			var f namespace.File // the lookup drops from the tree what somebody else has replaced
			if f, err = s.stat(ctx, h.Path); err == nil && !sameInode(&f.Info, &h.Info) {
				h, err = s.findFor(access.Write, s.mount, p)
			}
		}
		if p = h.Path; err == nil && h.Info.Type == 0 && (!h.New || imply) {
			p, err = s.beyond(ctx, h.Nearest, h.Path, imply)
		}
		if err != nil || p == h.Path {
			s.held = append(s.held, h)
			return h.Path, err
		}
	}
	return "", errTooManyLinks
}

// sameInode reports whether found is the inode of held.
func sameInode(found, held *ufs.Info) bool {
	return found.Attr != nil && found.Attr.Inode != nil && found.Attr.Inode.Number == held.Attr.Inode.Number
}

// beyond looks at the names of p below dir, which the tree lacks. It returns p, or where a link of
// the under-store takes that.
func (s *survey) beyond(ctx context.Context, dir, p string, imply bool) (string, error) {
	for missing, rest := false, strings.TrimPrefix(p[len(dir):], "/"); rest != ""; {
		var name string
		name, rest, _ = strings.Cut(rest, "/")
		dir = ufs.Join(dir, name)
		var f namespace.File
		var err error
		if !missing {
			f, err = s.statOnWay(ctx, dir, rest == "")
		}
		switch missing = f.Info.Type == 0; {
		case err != nil:
			return p, err
		case missing && imply && rest != "":
			s.below.Names = append(s.below.Names, &api.TreeAdopt{Object: &api.StoredObject{Path: []byte(dir)}, Type: syscall.S_IFDIR, Implied: true})
			s.implied = append(s.implied, absolute(s.mount, dir))
		case missing:
			return p, nil
		case rest != "" && f.Info.Attr != nil && f.Info.Attr.Link != "" && f.Info.Type == ufs.Dir:
			if to, inside := namespace.LinkTarget(dir, f.Info.Attr.Link); inside {
				return ufs.Join(to, rest), s.checkLink(dir, to, f.Info.Attr)
			}
			return p, errs.Errorf(errs.Unsupported, "%s is a link that only mounts follow", absolute(s.mount, dir))
		case rest != "" && f.Info.Type != ufs.Dir:
			return p, errs.Errorf(errs.NotDir, "%s is not a directory", absolute(s.mount, dir))
		default:
			if err := s.adopt(ctx, dir, &f); err != nil {
				return p, err
			}
		}
	}
	return p, nil
}

// stat returns the zero value if nothing is there.
func (s *survey) stat(ctx context.Context, p string) (namespace.File, error) {
	f, err := s.Namespace.Stat(ctx, absolute(s.mount, p), false)
	if errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir) {
		return namespace.File{}, nil
	}
	return f, err
}

// statOnWay is stat that takes what it may not see for a directory, unless it is the last name of its
// path: keys may be good for a prefix alone.
func (s *survey) statOnWay(ctx context.Context, p string, last bool) (namespace.File, error) {
	f, err := s.stat(ctx, p)
	if errors.Is(err, errs.Permission) && !last {
		return namespace.File{Mount: s.mount, Info: ufs.Info{Path: p, Type: ufs.Dir}}, nil
	}
	return f, err
}

func (s *survey) adopt(ctx context.Context, p string, f *namespace.File) error {
	info := &f.Info
	if info.Attr != nil && info.Attr.Inode != nil { // it has entered the tree meanwhile
		return nil
	} else if info.Open {
		return errs.Errorf(errs.Busy, "another program is writing it in the under-store")
	}
	mtime, err := s.DirTime(f)
	a := &api.TreeAdopt{Object: &api.StoredObject{Path: []byte(p), Tag: []byte(info.Version()), Size: info.Size}, Type: syscall.S_IFREG}
	change := attr.Change{}
	if !mtime.IsZero() {
		change.MTime, change.ATime = &mtime, &mtime
	}
	if kept := info.Attr; kept != nil && err == nil {
		change, a.Target, a.Indexed = change.Then(kept.Known()), []byte(kept.Link), kept.Indexed
		change.Xattrs, err = s.keptXattrs(ctx, namespace.Place{Mount: s.mount, Path: p})
	}
	if a.Attr = wire.FromChange(change); len(a.GetTarget()) > 0 {
		a.Type = syscall.S_IFLNK
	} else if info.Type == ufs.Dir {
		a.Type = syscall.S_IFDIR
	}
	if a.GetIndexed() && a.GetType() == syscall.S_IFLNK && err == nil {
		err = s.adoptLink(ctx, p, a, info.Attr.Trust)
	}
	s.below.Names = append(s.below.Names, a)
	return err
}

// adoptLink completes the adoption of a link of the attribute index.
func (s *survey) adoptLink(ctx context.Context, p string, a *api.TreeAdopt, trust attr.Trust) (err error) {
	a.Opaque, a.ByTarget, err = s.LinkMarks(ctx, namespace.Place{Mount: s.mount, Path: p}, string(a.GetTarget()), trust.Origin(string(s.mount.Path)))
	if err != nil {
		return err
	}
	object, err := s.Namespace.StatStored(ctx, absolute(s.mount, p))
	a.Object.Tag, a.Object.Size = []byte(object.Info.Tag), object.Info.Size
	return err
}

// keptXattrs returns the extended attributes that an under-store itself has at a path.
func (s *Service) keptXattrs(ctx context.Context, at namespace.Place) (map[string][]byte, error) {
	if x := s.Namespace.Index(at.Mount); x != nil {
		f, _ := s.Namespace.StatStored(ctx, absolute(at.Mount, at.Path)) // what is missing has none
		if l := x.Get(f.Info.Key()); l != nil && l.Tag == f.Info.Tag {
			return l.Attr().Xattrs, nil
		}
	}
	store, release, err := s.Stores.Use(ctx, at.Mount)
	if err != nil {
		return nil, err
	}
	defer release()
	keeper, ok := ufs.As[ufs.Attributes](store)
	if !ok {
		return nil, nil //nolint:nilnil // it has none
	}
	all, err := keeper.Xattrs(ctx, at.Path)
	if err != nil && !namespace.Passing(err) { // the change itself meets what is wrong with the name
		return nil, nil //nolint:nilnil // see above
	} else if err != nil {
		return nil, &namespace.UFSError{Err: err}
	}
	return all, nil
}

// checkNew refuses a key that the under-store would. That of a directory may end in its slash.
func (s *survey) checkNew(key string) error {
	_, prefix := ufskind.Split(s.mount.URI)
	switch kind := ufskind.Of(s.mount.URI); {
	case key == "" || key == "/":
		return errs.Exists
	case kind.MaxKey > 0 && len(ufs.Join(prefix, key)) > kind.MaxKey:
		return errs.Errorf(errs.Invalid, "its key is too long: the under-store takes up to %d bytes", kind.MaxKey)
	default:
		return cmp.Or(kind.CheckName(key), ufs.CheckNotIndex(s.mount.URI, key), ufs.CheckChange(true, strings.TrimSuffix(key, "/")))
	}
}

// checkMoved is checkHeld, and also refuses a rename that makes a key below the directory too long.
func (s *survey) checkMoved(ctx context.Context, from, to string) error {
	if err := s.checkHeld(ctx, from); err != nil || len(to) <= len(from) {
		return err
	}
	longest := from
	err := s.Store.Trees(func(t *tree.Tx) error {
		for k := range t.Keys(s.mount.ID, from+"/", "") {
			if len(k.Name) > len(longest) && t.InodeOf(k).Exists() {
				longest = k.Name
			}
		}
		return nil
	})
	return cmp.Or(err, s.checkNew(to+longest[len(from):]))
}

// checkEmpty refuses a directory in which only the under-store has something. The tree checks the rest.
func (s *survey) checkEmpty(ctx context.Context, p string) error {
	if f, err := s.stat(ctx, p); err != nil || f.Info.Version() != ufs.DirVersion {
		return err
	}
	for _, err := range s.Namespace.Ordered(ctx, absolute(s.mount, p), namespace.Part{Want: 1}, func(ufs.LeftOut) {}) {
		if err == nil {
			err = errs.NotEmpty
		}
		return err
	}
	var stale []string // the under-store has lost them
	err := s.Store.Trees(func(t *tree.Tx) error {
		for name := range t.Children(t.At(s.mount.ID, p).ID, "") {
			if stale = append(stale, ufs.Join(p, name)); len(stale) == pageSize {
				break
			}
		}
		return nil
	})
	for i := 0; i < len(stale) && err == nil; i++ {
		err = s.Uploader.Check(ctx, s.mount, stale[i])
	}
	return err
}

// checkHeld refuses to rename a directory below which the under-store has what the tree lacks.
func (s *survey) checkHeld(ctx context.Context, p string) error {
	if f, err := s.stat(ctx, p); err != nil || f.Info.Version() != ufs.DirVersion {
		return err
	}
	// Recursive lists lack the empty directories of a file system.
	seen, byDir := 0, namespace.IsFileSystem(s.mount)
	for dirs := []string{absolute(s.mount, p)}; len(dirs) > 0; dirs = dirs[1:] {
		list := s.Namespace.Files(ctx, dirs[0], namespace.Part{Markers: true, DirLinks: true}, func(ufs.LeftOut) {})
		if byDir {
			list = s.Namespace.Children(ctx, dirs[0], func(ufs.LeftOut) {})
		}
		for f, err := range list {
			switch held := f.Info.Attr != nil && f.Info.Attr.Inode != nil; {
			case err != nil:
				return err
			case f.Path == dirs[0]:
			case !held || seen == tree.MaxMoved:
				return errNotHeld
			case f.Info.Type == ufs.Dir && !f.Info.Marker:
				dirs = append(dirs, f.Path)
			}
			seen++
		}
	}
	return nil
}
