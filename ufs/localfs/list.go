package localfs

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

// List streams what is in dir. Both kinds of list are in byte order, where a directory counts
// as its name and a slash: the names of a directory are read to the end, and again for each
// part of its list. Entries that are removed meanwhile are skipped silently.
func (s *Store) List(ctx context.Context, dir string, opts ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	return backend.List(func(emit func(ufs.Info) error) error {
		l := &listing{store: s, ctx: ctx, top: dir, opts: opts, emit: emit}
		return l.run(dir)
	})
}

// ReadsWhole says that each part of a directory's list costs as much; see ufs.ReadsWhole.
func (s *Store) ReadsWhole() bool { return true }

// listing is one List under way.
type listing struct {
	store *Store
	ctx   context.Context //nolint:containedctx // a listing is one call
	top   string          // the directory that is listed
	opts  ufs.ListOptions
	emit  func(ufs.Info) error
	tree  *tree
	above []identity // the directories that the listing is in
}

func (l *listing) run(dir string) error {
	const op = "list"
	s := l.store
	if err := s.check(l.ctx, op, dir); err != nil {
		return err
	}
	tree, err := s.tree(op, dir)
	if err != nil {
		return err
	}
	defer tree.close()
	l.tree = tree
	err = l.dir(dir)
	if errors.Is(err, errNotDir) {
		return errs.E(errs.NotDir, op, s.uri(dir), nil)
	}
	return err
}

// errNotDir says that what was opened as a directory is none.
var errNotDir = errors.New("not a directory")

// dir yields what is in one directory, and for a recursive list in those
// below it.
func (l *listing) dir(dir string) error {
	const op = "list"
	s := l.store
	s.observer.Request(ufs.OpList)
	f, err := l.tree.open(dir, 0)
	if err != nil {
		return s.fail(op, dir, err)
	}
	defer f.Close()
	a, err := statFrom(f, "", 0)
	if err != nil {
		return s.fail(op, dir, err)
	}
	if !a.is(unix.S_IFDIR) {
		return errNotDir
	}
	if slices.Contains(l.above, a.identity) {
		return l.leadsBack(dir)
	}
	l.above = append(l.above, a.identity)
	defer func() { l.above = l.above[:len(l.above)-1] }()

	from, some := backend.Start(&l.opts, dir)
	if !some {
		return nil
	}
	for {
		names, more, err := l.names(f, dir, from)
		if err != nil {
			return err
		}
		for _, n := range names {
			if err := l.entry(f, dir, n); err != nil {
				return err
			}
		}
		if !more {
			return nil
		}
		from = backend.Bound{Key: names[len(names)-1].key}
		l.opts.Want = 0 // a caller that goes on may want all
	}
}

// entry yields one name of dir, which is open as f, or what is below it.
func (l *listing) entry(f *os.File, dir string, n name) error {
	base, isDir := strings.CutSuffix(n.key, "/")
	path := ufs.Join(dir, base)
	if err := l.ctx.Err(); err != nil {
		return errs.Wrap(err, "list", l.store.uri(path))
	}
	if n.link && l.store.writable && !l.opts.Recursive {
		return l.link(path, isDir)
	}
	if n.err != nil {
		return l.unusable(f, path, n)
	}
	if l.opts.Recursive && isDir {
		return l.goOn(path, l.dir(path))
	}
	if n.link {
		if isDir && l.isAbove(path) {
			return l.leadsBack(path)
		}
		return l.link(path, isDir)
	}
	a, err := statFrom(f, base, 0)
	if err != nil {
		return l.goOn(path, l.store.fail("list", path, err))
	}
	info, ok := l.store.info(path, a)
	if !ok || (info.Type == ufs.Dir) != isDir {
		return nil // replaced since its name was read
	}
	if err := (place{int(f.Fd()), base}).addACLs(info.Attr, isDir); err != nil {
		return l.goOn(path, l.store.fail("list", path, err))
	}
	return l.emit(info)
}

// isAbove reports whether a link leads to a directory that is on the way to it.
func (l *listing) isAbove(path string) bool {
	dir, _ := l.tree.stat(path, 0) // what fails here fails when it is described
	for path != "" {
		path, _ = ufs.Split(path)
		if a, err := l.tree.stat(path, 0); err == nil && a.identity == dir.identity {
			return true
		}
	}
	return false
}

// leadsBack leaves out a name below which a walk would never end.
func (l *listing) leadsBack(path string) error {
	return backend.LeaveOut(&l.opts, path, errs.E(errs.Unsupported, "list", l.store.uri(path), errors.New("it leads back to a directory above it")))
}

// link yields a symbolic link as Stat shows it.
func (l *listing) link(path string, isDir bool) error {
	info, err := l.store.describe(l.tree, path, 0)
	if errors.Is(err, errNeither) || err == nil && (info.Type == ufs.Dir) != isDir {
		return nil // replaced since its name was read
	}
	if err != nil {
		return l.goOn(path, l.store.fail("list", path, err))
	}
	return l.emit(info)
}

// unusable deals with a name of the open directory f that leads to nothing that
// could be listed.
func (l *listing) unusable(f *os.File, path string, n name) error {
	const op = "list"
	if _, err := statFrom(f, n.key, 0); err != nil {
		return l.goOn(path, l.store.fail(op, path, err))
	}
	cause := n.err
	switch kindOf(cause) {
	case errs.Unsupported:
	case errs.NotFound, errs.Permission:
		cause = fmt.Errorf("the symbolic link cannot be followed: %w", cause)
	default:
		return l.goOn(path, l.store.fail(op, path, cause))
	}
	return backend.LeaveOut(&l.opts, path, advise(errs.E(errs.Unsupported, op, l.store.uri(path), cause)))
}

// goOn returns nil if the list can go on after path in spite of err: it was removed since its
// name was read, or only it fails, which is reported to LeftOut.
func (l *listing) goOn(path string, err error) error {
	no, ok := errors.AsType[syscall.Errno](err)
	switch {
	case errors.Is(err, errNotDir), errors.Is(err, errs.NotFound), errors.Is(err, errs.Stale):
		return nil
	case !ok:
		return err // not of a file, such as the end of the context
	}
	switch no {
	case unix.EMFILE, unix.ENFILE, unix.ENOMEM:
		return err // of this process, or of the host
	case unix.EACCES, unix.EPERM:
	default:
		if _, rootErr := statAt(l.tree.root, "", fresh); rootErr != nil {
			return err // of the whole file system, such as that of a server that is away
		}
	}
	return backend.LeaveOut(&l.opts, path, err)
}
