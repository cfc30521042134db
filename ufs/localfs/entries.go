package localfs

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Mkdir implements ufs.Writer.
func (s *Store) Mkdir(ctx context.Context, path string, c attr.Change) (ufs.Info, error) {
	refusal := cmp.Or(ufs.CheckChange(s.writable, path), ufs.CheckXattrs(c.Xattrs))
	if s.writable && path == "" {
		refusal = errs.Exists
	}
	return s.change(ctx, "make directory", ufs.OpPut, path, refusal, func(t *tree) (ufs.Info, error) {
		if err := t.mkdir(path, c); err != nil {
			return ufs.Info{}, err
		}
		return s.describe(t, path, 0)
	})
}

func (t *tree) mkdir(path string, c attr.Change) error {
	mode := uint32(0o777)
	if c.Mode != nil {
		mode = *c.Mode&mode | 0o700
	}
	return t.create(path, c, unix.AT_REMOVEDIR, func(p place) error { return unix.Mkdirat(p.dir, p.name, mode) })
}

// Symlink implements ufs.Attributes. The target may be anything: it is never followed
// out of the root.
func (s *Store) Symlink(ctx context.Context, path, target string, c attr.Change) (ufs.Info, error) {
	refusal := cmp.Or(ufs.CheckChange(s.writable, path), ufs.CheckXattrs(c.Xattrs))
	return s.change(ctx, "make symbolic link", ufs.OpPut, path, refusal, func(t *tree) (ufs.Info, error) {
		if err := t.create(path, c, 0, func(p place) error { return unix.Symlinkat(target, p.dir, p.name) }); err != nil {
			return ufs.Info{}, err
		}
		return s.describe(t, path, 0)
	})
}

// create has call make path, and gives it its attributes. If that fails, it is unlinked
// with the flags undo.
func (t *tree) create(path string, c attr.Change, undo int, call func(place) error) error {
	p, err := t.making(path, c, t.place)
	if err != nil {
		return err
	}
	defer p.close()
	if err := uninterrupted(func() error { return call(p) }); err != nil {
		return err
	}
	if err := p.with(func(n node) error { return cmp.Or(n.apply(c, true), n.flush()) }); err != nil {
		_ = p.unlink(undo) // the first error says more
		return err
	}
	return flush(p.dir)
}

// Remove implements ufs.Writer.
func (s *Store) Remove(ctx context.Context, what ufs.Info, _ bool) error {
	_, err := s.change(ctx, "remove", ufs.OpDelete, what.Path, ufs.CheckChange(s.writable, what.Path), func(t *tree) (ufs.Info, error) {
		p, err := t.place(what.Path)
		if err != nil {
			return what, err
		}
		defer p.close()
		if err := p.outlast(ctx); err != nil {
			return what, err
		}
		err = locked(ctx, func() error {
			found, err := s.still(t, p, what)
			switch {
			case err != nil:
				return err
			case isDirectory(found):
				return p.emptying(func() error { return p.unlink(unix.AT_REMOVEDIR) })
			default:
				return p.unlink(0)
			}
		}, p)
		if err != nil {
			return what, err
		}
		return what, flush(p.dir)
	})
	return err
}

// isDirectory tells a directory from a link to one.
func isDirectory(info ufs.Info) bool { return info.Type == ufs.Dir && info.Attr.Link == "" }

// still describes what is at p, which is to be what Stat described as was. A link is
// the same while it has the same target, whatever became of that.
func (s *Store) still(t *tree, p place, was ufs.Info) (ufs.Info, error) {
	found, err := s.describeAt(t, p, was.Path, fresh)
	if err != nil {
		return found, err
	}
	same := found.Type == was.Type && found.Tag == was.Tag
	if was.Attr != nil && (was.Attr.Link != "" || found.Attr.Link != "") {
		same = was.Attr.Link == found.Attr.Link
	}
	if !same {
		return found, errs.E(errs.Stale, "", "", errors.New("somebody else has changed it"))
	}
	return found, nil
}

// emptying calls do, which needs the directory at p empty, and once more if that held
// only temporary files that nobody writes any more.
func (p place) emptying(do func() error) error {
	if err := do(); !errors.Is(err, unix.ENOTEMPTY) && !errors.Is(err, unix.EEXIST) {
		return err
	}
	fd, err := openat(p.dir, p.name, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return unix.ENOTEMPTY
	}
	dir := os.NewFile(uintptr(fd), p.name)
	defer dir.Close()
	for {
		names, err := dir.Readdirnames(1)
		if errors.Is(err, io.EOF) {
			return do()
		}
		if err != nil || !ufs.IsTemp(names[0]) {
			return unix.ENOTEMPTY
		}
		if tmp := (place{fd, names[0]}); tmp.isWritten() || tmp.unlink(0) != nil {
			return unix.ENOTEMPTY
		}
	}
}

// isWritten reports whether a Put is known to have the temporary file at p open.
func (p place) isWritten() bool {
	fd, err := openat(p.dir, p.name, unix.O_RDONLY|unix.O_NONBLOCK)
	if err != nil {
		return false
	}
	defer node(fd).close()
	return !tryLock(fd, unix.LOCK_SH)
}

// Rename implements ufs.Writer. What is renamed keeps its attributes.
func (s *Store) Rename(ctx context.Context, from ufs.Info, to ufs.Draft, over string) (ufs.Info, error) {
	op := "rename " + s.uri(from.Path) + " to"
	return s.change(ctx, op, ufs.OpCopy, to.Path, ufs.CheckRename(s.writable, from, to.Path), func(t *tree) (info ufs.Info, err error) {
		src, err := t.place(from.Path)
		if err != nil {
			return info, err
		}
		defer src.close()
		if info, err = s.still(t, src, from); err != nil { // before directories are made for it
			return info, err
		}
		dst, err := t.destination(to, over, t.place)
		if err != nil {
			return info, err
		}
		defer dst.close()
		if err := dst.outlast(ctx); err != nil {
			return info, err
		}
		err = locked(ctx, func() error {
			found, err := s.still(t, src, from)
			if err != nil {
				return err
			}
			if err := s.mayReplace(t, dst, to.Path, isDirectory(found), over); err != nil {
				return err
			}
			if err := dst.emptying(func() error { return move(src, dst, over) }); err != nil {
				return err
			}
			if found.Type == ufs.File && from.Path != to.Path {
				_ = dst.with(func(n node) error { n.stamp(to.ID); return nil }) // the ID need not be known
			}
			info, err = s.describeAt(t, dst, to.Path, fresh)
			return err
		}, src, dst)
		if err != nil {
			return info, err
		}
		return info, cmp.Or(flush(dst.dir), flush(src.dir))
	})
}

// mayReplace checks the condition of a rename to p. Directories have no versions, and
// the kernel refuses to mix them up with files.
func (s *Store) mayReplace(t *tree, p place, path string, byDir bool, over string) error {
	found, err := s.describeAt(t, p, path, fresh)
	switch {
	case err != nil && !errors.Is(err, unix.ENOENT):
		return err
	case err == nil && over == ufs.Absent:
		return ufs.NameTaken()
	case byDir || found.Type == ufs.Dir:
		return nil
	default:
		return ufs.CheckVersion(found.Tag, over)
	}
}
