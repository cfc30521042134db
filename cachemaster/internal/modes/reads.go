package modes

import (
	"context"
	"errors"
	"iter"
	"path"
	"strings"
	"syscall"

	"millrace/cachemaster/internal/attrindex"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/ufs"
)

const mayList = access.MayRead | access.MaySearch

// Reach refuses a path below a directory that the account may not search.
func (c *Checker) Reach(ctx context.Context, p string) error {
	if c == nil || p == "/" {
		return nil
	}
	err := namespace.CheckPath(p)
	if err == nil {
		_, err = c.enter(ctx, path.Dir(p))
	}
	return err
}

// Read refuses a file that the account may not read, and a directory that it may not list.
func (c *Checker) Read(ctx context.Context, p string) error {
	return c.at(ctx, p, true, (*Checker).read)
}

// Copy is Read for a job that copies a link as a link.
func (c *Checker) Copy(ctx context.Context, p string) error {
	return c.at(ctx, p, false, (*Checker).read)
}

// List is Read for a directory, and Reach for a file.
func (c *Checker) List(ctx context.Context, p string) error {
	return c.at(ctx, p, true, func(c *Checker, at place) error {
		if !at.isDir() {
			return nil
		}
		return c.read(at)
	})
}

func (c *Checker) read(at place) error {
	if at.isDir() {
		return c.need(at.file, mayList, "list")
	}
	if name := path.Base(at.path); keepsModes(&at.mount) && (name == attrindex.Name || strings.HasPrefix(name, ufs.StagedPrefix)) {
		return c.refuse(at.file, "read") // they have the names and bytes of private files
	}
	return c.need(at.file, access.MayRead, "read")
}

// Closed returns the highest directory from top down to that of p which the account may not list, and
// why. The error is nil if there is none.
func (c *Checker) Closed(ctx context.Context, top, p string) (string, error) {
	if c == nil || !nspath.StrictlyWithin(p, top) {
		return "", nil
	}
	dir := path.Dir(p)
	if closed, err := c.Closed(ctx, top, dir); err != nil {
		return closed, err
	}
	at, err := c.enter(ctx, dir)
	if err == nil && at.isDir() {
		err = c.read(at)
	}
	return dir, err
}

// Shows reports whether the account can learn of a path by listing its directory. p need not be clean.
func (c *Checker) Shows(ctx context.Context, p string) bool {
	if c == nil {
		return true
	}
	p, _, _ = strings.Cut(p, "/../")
	p = path.Clean("/" + p)
	_, err := c.Closed(ctx, path.Dir(p), p)
	return err == nil
}

// Verdict is what an account may do with a file that the namespace has described.
type Verdict struct {
	// Denied says why it gets no ticket.
	Denied error
	// Public says that every account would get one.
	Public bool
}

// File decides by the very version that was found. The error says that not even its name may be shown.
func (c *Checker) File(ctx context.Context, f *namespace.File) (Verdict, error) {
	if c == nil {
		return Verdict{}, nil
	}
	switch a := f.Info.Attr; {
	case !c.g.Covers(f.Mount):
		return Verdict{Public: true}, nil
	case a != nil && a.Link != "" && (a.Inode == nil || a.Inode.Type != syscall.S_IFLNK || !isOwnVersion(&f.Info)):
		return c.link(ctx, f)
	case a != nil && a.Inode != nil:
		at, err := c.findInode(ctx, a.Inode.Number, "")
		if errors.Is(err, errs.Stale) { // it was freed meanwhile
			return Verdict{Denied: err}, nil
		}
		return Verdict{Denied: c.read(at)}, err
	}
	p := namespace.Absolute(string(f.Mount.Path), f.Info.Path)
	dir, err := c.enter(ctx, path.Dir(p))
	at := below(dir, f.Mount, p)
	at.info, at.attr = f.Info, c.seen(f.Mount, f.Info.Attr)
	denied := c.read(at)
	return Verdict{Denied: denied, Public: denied == nil && at.public && p == f.Path && access.PermitsAll(at.attr, access.MayRead)}, err
}

// isOwnVersion reports whether a link of a tree is described as itself, and not by a target.
func isOwnVersion(info *ufs.Info) bool {
	_, version := tree.ParseTag(info.Tag)
	return version == info.Attr.Inode.Version
}

// link is File for a symbolic link, which has the version of its target.
func (c *Checker) link(ctx context.Context, f *namespace.File) (Verdict, error) {
	at, err := c.find(ctx, f.Path, true)
	if errors.Is(err, errs.Permission) {
		return Verdict{Denied: err}, nil
	} else if err != nil || f.Info.Size == 0 {
		return Verdict{Denied: c.read(at)}, err
	}
	target, err := c.g.Namespace.Stat(ctx, at.path, false)
	if err != nil || target.Info.Tag != f.Info.Tag || ufs.IsLinkVersion(target.Info.Version()) {
		return Verdict{Denied: c.refuse(file{path: f.Path}, "read through the changing link")}, ctx.Err()
	}
	v, err := c.File(ctx, &target)
	return Verdict{Denied: errors.Join(v.Denied, err)}, nil
}

// Files filters a recursive list of top. A directory that the account may not list is reported to
// leftOut once. Without that it ends the list, as one does that the under-store cannot list.
func (c *Checker) Files(ctx context.Context, top string, all iter.Seq2[namespace.File, error], leftOut func(ufs.LeftOut)) iter.Seq2[namespace.File, error] {
	if c == nil || !c.g.coversTree(top) {
		return all
	}
	return func(yield func(namespace.File, error) bool) {
		var skipped string
		for f, err := range all {
			if err == nil && skipped != "" && nspath.StrictlyWithin(f.Path, skipped) {
				continue
			} else if err == nil {
				var dir string
				if dir, err = c.Closed(ctx, top, f.Path); leftOut != nil && errors.Is(err, errs.Permission) {
					skipped = dir
					leftOut(ufs.LeftOut{Path: dir, Err: err})
					continue
				}
			}
			if !yield(f, err) || err != nil {
				return
			}
		}
	}
}

// LeftOut returns tell, which may be nil, for the names that the account may know.
func (c *Checker) LeftOut(ctx context.Context, tell func(ufs.LeftOut)) func(ufs.LeftOut) {
	if c == nil || tell == nil {
		return tell
	}
	return func(o ufs.LeftOut) {
		if c.Shows(ctx, o.Path) {
			tell(o)
		}
	}
}

// ListAll is List for a listing of a whole tree that an S3 server makes, and that cannot be filtered.
func (c *Checker) ListAll(ctx context.Context, dir string) error {
	return c.at(ctx, dir, true, func(c *Checker, at place) error {
		if keepsModes(&at.mount) {
			return errs.Errorf(errs.Unsupported, "the server's own listing would show private directories")
		}
		return nil
	})
}

// Open refuses an inode, or for 0 a path, that the account can neither read nor write.
func (c *Checker) Open(ctx context.Context, inode uint64, p string) (err error) {
	var at place
	if inode != 0 {
		at, err = c.findInode(ctx, inode, "")
	} else {
		at, err = c.find(ctx, p, true)
	}
	if err != nil || c.account.AsOwner().Permits(at.attr, access.MayWrite) {
		return err
	}
	return c.read(at)
}
