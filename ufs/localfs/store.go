package localfs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
	"millrace/ufs/ufslimit"
)

const scheme = "file://"

// settleTime is how old the time stamps of a file must be before its tag
// stands for its bytes.
const settleTime = 2 * time.Second

// Store is a directory. It is safe for concurrent use.
type Store struct {
	dir      string
	observer ufs.Observer
	chunk    int // names of a directory in memory
	now      func() time.Time
	writable bool
	buffers  sync.Pool // for the bodies of files
}

var _ ufs.Opener = Open

// Open makes the store of cfg.URI, file:///DIR. The directory is looked up at
// each call, so it may be mounted, or made anew, later.
func Open(_ context.Context, cfg ufs.Config) (ufs.Store, error) {
	s, err := open(cfg)
	if err != nil {
		return nil, err
	}
	limits, err := ufs.ParseLimits(cfg.Options)
	if err != nil {
		return nil, errs.Wrap(err, "open under-store", cfg.URI)
	}
	return ufslimit.Wrap(s, limits), nil
}

func open(cfg ufs.Config) (*Store, error) {
	dir, ok := strings.CutPrefix(cfg.URI, scheme)
	if !ok || !path.IsAbs(dir) || strings.IndexByte(dir, 0) >= 0 {
		return nil, errs.E(errs.Invalid, "open under-store", cfg.URI, errors.New("want file:///ABSOLUTE/DIRECTORY"))
	}
	if err := ufs.CheckOptions(cfg); err != nil {
		return nil, err
	}
	return &Store{dir: path.Clean(dir), observer: backend.Observer(cfg), chunk: 1 << 16, now: time.Now, writable: ufs.Writable(cfg.Options)}, nil
}

// Close frees nothing: a store holds no descriptor between calls.
func (s *Store) Close() error { return nil }

// Stat describes name.
func (s *Store) Stat(ctx context.Context, name string) (ufs.Info, error) {
	const op = "stat"
	if err := s.check(ctx, op, name); err != nil {
		return ufs.Info{}, err
	}
	s.observer.Request(ufs.OpHead)
	tree, err := s.tree(op, name)
	if err != nil {
		return ufs.Info{}, err
	}
	defer tree.close()
	info, err := s.describe(tree, name, fresh)
	switch {
	case errors.Is(err, errNeither):
		return ufs.Info{}, errs.E(errs.NotFound, op, s.uri(name), err)
	case err != nil:
		return ufs.Info{}, s.fail(op, name, err)
	}
	return info, nil
}

// tree opens the served directory to look for name. Where it is missing, as that
// of a file system that is not mounted, nothing is known of what is in it.
func (s *Store) tree(op, name string) (*tree, error) {
	t, err := openTree(s.dir)
	switch {
	case err == nil:
		return t, nil
	case name != "" && kindOf(err) == errs.NotFound:
		return nil, errs.E(errs.Unavailable, op, s.uri(name), fmt.Errorf("%s: %w", s.dir, err)).WithHint("is it mounted on this host?")
	default:
		return nil, s.fail(op, name, err)
	}
}

// info describes a file or directory; false for anything else.
func (s *Store) info(name string, a attributes) (ufs.Info, bool) {
	switch a.mode & unix.S_IFMT {
	case unix.S_IFDIR:
		return ufs.Info{Path: name, Type: ufs.Dir, MTime: a.mtime, Attr: a.attr()}, true
	case unix.S_IFREG:
		now := s.now()
		return ufs.Info{
			Path: name, Type: ufs.File, Size: a.size, MTime: a.mtime, Tag: a.tag(), Attr: a.attr(),
			Unsettled: near(now, a.ctime) || near(now, a.mtime),
		}, true
	default:
		return ufs.Info{}, false
	}
}

// near reports whether t is within the settle time of now.
func near(now, t time.Time) bool { return now.Sub(t).Abs() <= settleTime }

// check validates the context and the path of a call.
func (s *Store) check(ctx context.Context, op, name string) error {
	if err := ctx.Err(); err != nil {
		return errs.Wrap(err, op, s.uri(name))
	}
	if !ufs.ValidPath(name) {
		return errs.E(errs.Invalid, op, s.uri(name), backend.ErrPath)
	}
	return nil
}

// fail gives an error of the system its kind.
func (s *Store) fail(op, name string, err error) error {
	if pe, ok := errors.AsType[*fs.PathError](err); ok { // the URI says the path already
		err = pe.Err
	}
	return advise(errs.E(kindOf(err), op, s.uri(name), err))
}

// advise says what to do about a symbolic link that leads out.
func advise(e *errs.Error) *errs.Error {
	if errors.Is(e, errLeaves) {
		return e.WithHint("serve a directory that holds both, or bind-mount what it leads to")
	}
	return e
}

// kindOf classifies an error of the system, or of a lookup.
func kindOf(err error) errs.Kind {
	no, ok := errors.AsType[syscall.Errno](err)
	switch {
	case errors.Is(err, errLeaves):
		return errs.Permission
	case errors.Is(err, errNeither):
		return errs.Unsupported
	case !ok:
		return errs.KindOf(err)
	}
	switch no {
	case unix.ENOENT, unix.ENOTDIR, unix.ELOOP, unix.ENAMETOOLONG, unix.ENXIO:
		return errs.NotFound
	case unix.EACCES, unix.EPERM:
		return errs.Permission
	case unix.ESTALE:
		return errs.Stale
	case unix.EIO, unix.EMFILE, unix.ENFILE, unix.ENOMEM, unix.ETIMEDOUT, unix.EHOSTDOWN, unix.ENOTCONN, unix.EINTR, unix.EAGAIN:
		return errs.Unavailable
	default:
		return errs.Unknown
	}
}

// uri returns the URI of name, for messages.
func (s *Store) uri(name string) string {
	return scheme + path.Join(s.dir, name)
}
