package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/atomicfile"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// GetOptions are the options of Get.
type GetOptions struct {
	Options

	// Recursive allows the source to be a directory.
	Recursive bool
	// IgnoreTimes copies all files of a directory. By default, a file is skipped if the
	// destination has one with the same size and modification time.
	IgnoreTimes bool
}

// getter is one call of Get.
type getter struct {
	*run

	to          *atomicfile.Writer
	ignoreTimes bool
	// writing is held shared while a file is copied, and exclusively while a write error
	// is examined.
	writing sync.RWMutex

	mu sync.Mutex
	// unfinished are the directories that get their attributes when all files are there, the innermost first.
	unfinished []func()
}

// Get copies the file or directory src to the local path dst, or into dst if that is an
// existing directory. Files and directories keep their permissions, modification times and extended
// attributes, and are on disk when Get returns. Below a directory, symbolic links stay links; only a relative one to
// a file outside of src is copied as that file.
//
// OnProgress is first called when src has been found and dst can be written.
func Get(ctx context.Context, c *client.Client, src, dst string, o GetOptions) (Stats, error) {
	src = path.Clean(src)
	e, err := c.Stat(ctx, src, client.StatOptions{WithTicket: true})
	if err != nil {
		return Stats{}, err
	}
	if e.Dir && !o.Recursive {
		return Stats{}, errs.E(errs.IsDir, "get", src, nil).WithHint("copy a directory with -r")
	}
	g := &getter{ignoreTimes: o.IgnoreTimes}
	if fi, err := os.Stat(dst); err == nil && fi.IsDir() && src != "/" {
		dst = filepath.Join(dst, path.Base(src))
	}
	into, like := dst, followed(ctx, c, e)
	if e.Dir {
		if err = os.MkdirAll(filepath.Dir(filepath.Clean(dst)), 0o777); err == nil { //nolint:gosec // the user's umask decides
			err = os.MkdirAll(dst, firstMode(like))
		}
	} else {
		into = filepath.Dir(dst)
		err = replaceable(dst)
	}
	if err != nil {
		return Stats{}, errs.WrapOnce(err, "get", dst)
	}
	to, err := atomicfile.New(into)
	if err != nil {
		return Stats{}, errs.Wrap(err, "get", dst)
	}
	return execute(ctx, c, o.Options, opGet, src, func(ctx context.Context, r *run) error {
		g.run, g.to = r, to
		g.progress()
		if src == "/" { // dst may be the user's own directory
			like = &client.Entry{Dir: true}
		}
		if e.Dir {
			g.dirs.Add(1)
			_ = g.tree(ctx, src, like, dst, ".") // it has reported its failures
		} else {
			g.file(ctx, e, dst)
		}
		err := to.Close()
		for _, finish := range g.unfinished {
			finish()
		}
		return err
	})
}

// replaceable refuses a destination that a rename would destroy: a device, pipe, socket
// or symbolic link.
func replaceable(dst string) error {
	fi, err := os.Lstat(dst)
	if err != nil || fi.Mode().IsRegular() || fi.IsDir() {
		return nil //nolint:nilerr // creating the file will report any error
	}
	return errs.E(errs.Invalid, "get", dst, errors.New("the destination exists and is not a regular file")).
		WithHint("write to devices and pipes with `millrace cat`")
}

// tree copies what is in the directory src into dst, which exists and gets the attributes of like. rel is its path
// within the transfer.
func (g *getter) tree(ctx context.Context, src string, like *client.Entry, dst, rel string) error {
	if like.Attr != nil {
		unlock(like, dst)
		defer func() {
			g.mu.Lock()
			defer g.mu.Unlock()
			g.unfinished = append(g.unfinished, func() { g.ok(ctx, g.finishDir(ctx, like, dst)) })
		}()
	}
	return g.eachChild(ctx, src, func(e *client.Entry) error {
		name := path.Base(e.Path)
		if !filepath.IsLocal(name) || name == "." {
			return errs.E(errs.Invalid, opGet, e.Path, errors.New("its name leads out of the destination"))
		}
		dst, rel := filepath.Join(dst, name), path.Join(rel, name)
		switch via := cmp.Or(e.Attr, &client.Attr{}).Via; {
		case via == "":
		case attr.StaysWithin(rel, via):
			e = &client.Entry{Path: e.Path, Attr: &client.Attr{Link: via}}
		default:
			rel = "." // what is below lies elsewhere
		}
		switch {
		case isTree(e):
			if err := g.to.Mkdir(dst, firstMode(e)); err != nil {
				g.failFile(ctx, e, err)
				return nil
			}
			return g.tree(ctx, e.Path, e, dst, rel)
		case e.IsLink() && (e.Dir || !e.Attr.Followed || !leavesTree(rel, e.Attr.Link)):
			g.link(ctx, e, dst)
		default:
			g.ifChanged(ctx, e, dst)
		}
		return nil
	})
}

func (g *getter) finishDir(ctx context.Context, e *client.Entry, dst string) error {
	err := setLocalAttr(ctx, g.client, e, dst)
	if err == nil && !e.MTime.IsZero() {
		err = os.Chtimes(dst, e.MTime, e.MTime)
	}
	return errs.WrapOnce(err, opGet, e.Path)
}

func (g *getter) link(ctx context.Context, e *client.Entry, dst string) {
	switch wasThere, err := g.to.Symlink(e.Attr.Link, dst); {
	case err != nil:
		g.failFile(ctx, e, err)
	case wasThere:
		g.skipped.Add(1)
	default:
		g.totalFiles.Add(1)
		g.files.Add(1)
	}
}

// ifChanged copies a file unless the destination is up to date.
func (g *getter) ifChanged(ctx context.Context, e *client.Entry, dst string) {
	upToDate, err := g.to.UpToDate(dst, e.Size, e.MTime)
	if err == nil && (!upToDate || g.ignoreTimes) {
		g.file(ctx, e, dst)
		return
	}
	if err == nil {
		err = setLocalAttr(ctx, g.client, followed(ctx, g.client, e), dst)
	}
	if err != nil {
		g.failFile(ctx, e, err)
		return
	}
	g.skipped.Add(1)
}

// file copies a file, and reports its failure.
//
// Files in progress can fill the disk together although each would fit, and those that
// fail free their space again. So a write error counts only once no other file is in
// progress, and the file is tried again if there is room for it then.
func (g *getter) file(ctx context.Context, e *client.Entry, dst string) {
	g.totalFiles.Add(1)
	g.totalBytes.Add(e.Size)
	g.writing.RLock()
	e, err := g.current(ctx, e, dst)
	g.writing.RUnlock()
	if diskFailed(err) {
		g.writing.Lock()
		defer g.writing.Unlock()
		if g.totalFiles.Load() > 1 && ctx.Err() == nil && g.to.MayFit(e.Size) {
			e, err = g.current(ctx, e, dst)
		}
	}
	if err != nil {
		g.failFile(ctx, e, err)
	}
}

// current copies the listed version of a file, or the one that has replaced it since. It
// returns the last version that it tried.
func (g *getter) current(ctx context.Context, e *client.Entry, dst string) (*client.Entry, error) {
	err := g.version(ctx, e, dst)
	if errors.Is(err, errs.Stale) {
		now, again := g.client.Stat(ctx, e.Path, client.StatOptions{WithTicket: true}) // after a stale read, the client bypasses the cache
		if again == nil && !now.Dir && now.FileID != e.FileID {
			g.totalBytes.Add(now.Size - e.Size)
			return now, g.version(ctx, now, dst)
		}
	}
	return e, err
}

// version copies one version of a file. It returns before the file is committed.
func (g *getter) version(ctx context.Context, e *client.Entry, dst string) error {
	f, err := openComplete(ctx, g.client, e)
	if err != nil {
		return err
	}
	like := followed(ctx, g.client, e)
	to, err := g.to.Create(dst, firstMode(like))
	if err != nil {
		return errors.Join(err, f.Close())
	}
	var copied int64
	err = CopyRange(ctx, countingWriter{to, func(n int64) {
		copied += n
		g.bytes.Add(n)
		g.progress()
	}}, f, 0, f.Size())
	if err = errors.Join(err, f.Close()); err == nil {
		err = setLocalAttr(ctx, g.client, like, to.Name())
	}
	if err != nil {
		g.bytes.Add(-copied)
		to.Discard()
		return err
	}
	g.inARow.Store(0)
	to.Commit(ctx, e.MTime, func(err error) {
		if err != nil {
			g.bytes.Add(-copied)
			g.failFile(ctx, e, err)
			return
		}
		g.files.Add(1)
		g.progress()
	})
	return nil
}

// failFile reports a file that was not copied, or aborts the transfer if all further files
// would fail in the same way.
func (g *getter) failFile(ctx context.Context, e *client.Entry, err error) {
	if ctx.Err() != nil {
		return // Get returns the cause
	}
	err = errs.WrapOnce(err, "get", e.Path)
	switch kind := errs.KindOf(err); {
	case diskFailed(err):
		if probe := g.to.CheckSpace(e.Size); diskFailed(probe) {
			g.abort(probe)
			return
		}
	case kind == errs.Unavailable || kind == errs.Timeout:
		if g.inARow.Add(1) == maxInARow {
			g.abort(fmt.Errorf("%d files in a row were unavailable; the last one: %w", maxInARow, err))
			return
		}
	}
	g.fail(err)
}

// diskFailed reports whether err concerns the destination as a whole, not just one name.
func diskFailed(err error) bool {
	refused, ok := errors.AsType[*atomicfile.WriteError](err)
	if !ok {
		return false
	}
	for _, errno := range []error{
		unix.ENOSPC, unix.EDQUOT, unix.EROFS, unix.EIO, unix.ENXIO, unix.ENODEV, unix.ESTALE, unix.ENOTCONN, unix.EMFILE, unix.ENFILE,
	} {
		if errors.Is(refused.Err, errno) {
			return true
		}
	}
	return false
}
