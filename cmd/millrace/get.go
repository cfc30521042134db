package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/atomicfile"
	"millrace/internal/errs"
)

func (a *app) getCommand() *cobra.Command {
	g := &getter{app: a}
	c := &cobra.Command{
		Use:   "get SRC DST",
		Short: "Copy files out of the namespace",
		Long: "Copies the file SRC to DST, or into DST if that is a directory. With -r SRC may be a directory,\n" +
			"whose content goes to DST, or to a directory of its name in DST if DST exists.\n" +
			"A destination file appears when all of it is on the disk, and not before. A file that -r finds there\n" +
			"with the same size and time of its last change is not copied again.",
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if g.parallel < 1 || g.parallel > 256 {
				return usagef("--parallel %d: want 1 to 256", g.parallel)
			}
			s, err := a.connect(cmd, &args[0])
			if err != nil {
				return err
			}
			g.failures = a.failures()
			g.add(g.get(cmd.Context(), s, args[0], args[1]))
			g.add(s.Close())
			return g.end()
		},
	}
	c.Flags().BoolVarP(&g.recursive, "recursive", "r", false, "copy a directory")
	c.Flags().BoolVar(&g.ignoreTimes, "ignore-times", false, "with -r, also copy what is there with the same size and time")
	c.Flags().IntVar(&g.parallel, "parallel", 8, "copy `N` files at once")
	return c
}

type getter struct {
	*app
	*failures

	recursive   bool
	ignoreTimes bool
	parallel    int

	files, bytes           atomic.Int64 // copied; files when they are on the disk
	there                  atomic.Int64 // files that need not be copied
	totalFiles, totalBytes atomic.Int64 // found so far, but for those
	unavailable            atomic.Int64 // files in a row that could not be had
}

// get copies what is at src. Its error is one that keeps it from all the rest.
func (g *getter) get(ctx context.Context, s *session, src, dst string) error {
	e, err := s.Stat(ctx, src, client.StatOptions{WithTicket: true})
	if err != nil {
		return err
	}
	if e.Dir && !g.recursive {
		return errs.E(errs.IsDir, "get", src, nil).WithHint("copy a directory with -r")
	}
	if fi, err := os.Stat(dst); err == nil && fi.IsDir() && src != "/" {
		dst = filepath.Join(dst, path.Base(src))
	}
	into := dst
	if e.Dir {
		err = os.MkdirAll(dst, 0o777) //nolint:gosec // the user's umask decides
	} else {
		into = filepath.Dir(dst)
		err = replaceable(dst)
	}
	if err != nil {
		return errs.WrapOnce(err, "get", dst)
	}
	to, err := atomicfile.New(into)
	if err != nil {
		return errs.Wrap(err, "get", dst)
	}
	p := g.progress("get " + src)
	leave := g.above(p)
	copies, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	c := &copying{getter: g, s: s, to: to, step: func() { g.show(p, false) }, stop: stop}
	if e.Dir {
		c.tree(copies, src, dst)
	} else {
		g.totalFiles.Add(1)
		g.totalBytes.Add(e.Size)
		c.file(copies, e, dst)
	}
	err = to.Close()
	if copies.Err() != nil {
		err = errs.Wrap(context.Cause(copies), "get", src)
	}
	g.show(p, true)
	leave()
	p.end()
	if n := g.files.Load(); n > 0 || g.there.Load() > 0 || e.Dir {
		text := fmt.Sprintf("copied %s, %s", plural(n, "file", "files"), sizeText(g.bytes.Load()))
		if there := g.there.Load(); there > 0 {
			text += "; " + plural(there, "file was", "files were") + " there already"
		}
		_, _ = fmt.Fprintln(g.stderr, text)
	}
	return err
}

// replaceable refuses a destination that a rename would take away from all who
// use it: a device, a pipe, a socket, a link.
func replaceable(dst string) error {
	fi, err := os.Lstat(dst)
	if err != nil || fi.Mode().IsRegular() || fi.IsDir() {
		return nil //nolint:nilerr // what is not there can be made, or making it says why not
	}
	return errs.E(errs.Invalid, "get", dst, errors.New("the destination is there and is no regular file")).
		WithHint("write to devices and pipes with `millrace cat`")
}

func (g *getter) show(p progress, final bool) {
	p.update(progressState{
		doneBytes: g.bytes.Load(), totalBytes: g.totalBytes.Load(),
		doneFiles: g.files.Load(), totalFiles: g.totalFiles.Load(), final: final,
	})
}

// copying is the copying of one source to where it lands.
type copying struct {
	*getter

	s    *session
	to   *atomicfile.Writer
	step func()                  // shows how far it is
	stop context.CancelCauseFunc // ends it with the cause that every further file would have
}

// tree copies all files below src, several at once.
func (c *copying) tree(ctx context.Context, src, dst string) {
	var group errgroup.Group
	group.SetLimit(c.parallel)
	for e, err := range c.s.List(ctx, src, client.ListOptions{Recursive: true, WithTickets: true, LeftOut: c.leave}) {
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			c.add(err)
			break
		}
		rel := strings.TrimPrefix(strings.TrimPrefix(e.Path, src), "/")
		if !filepath.IsLocal(rel) {
			c.add(errs.E(errs.Invalid, "get", e.Path, errors.New("its name leads out of the destination")))
			continue
		}
		group.Go(func() error {
			c.missing(ctx, e, filepath.Join(dst, rel))
			return nil
		})
	}
	_ = group.Wait() // each names what fails
}

// missing copies a file unless it is there already.
func (c *copying) missing(ctx context.Context, e *client.Entry, dst string) {
	switch there, err := c.to.UpToDate(dst, e.Size, e.MTime); {
	case err != nil:
		c.failed(ctx, e, err)
	case there && !c.ignoreTimes:
		c.there.Add(1)
	default:
		c.totalFiles.Add(1)
		c.totalBytes.Add(e.Size)
		c.file(ctx, e, dst)
	}
}

// file copies a file, and once more if the version that the master named is
// gone: its answer may be older than the change.
func (c *copying) file(ctx context.Context, e *client.Entry, dst string) {
	err := c.version(ctx, e, dst)
	if errors.Is(err, errs.Stale) {
		now, again := c.s.Stat(ctx, e.Path, client.StatOptions{WithTicket: true}) // the SDK has it looked at
		if again == nil && !now.Dir && now.FileID != e.FileID {
			c.totalBytes.Add(now.Size - e.Size)
			e = now
			err = c.version(ctx, e, dst)
		}
	}
	if err != nil {
		c.failed(ctx, e, err)
	}
}

// version copies one version of a file. It returns before the file has landed.
func (c *copying) version(ctx context.Context, e *client.Entry, dst string) error {
	f, err := c.s.OpenEntry(ctx, e)
	if err != nil {
		return err
	}
	to, err := c.to.Create(dst)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	var copied int64
	err = copyRange(ctx, to, f, 0, f.Size(), func(n int64) {
		copied += n
		c.bytes.Add(n)
		c.step()
	})
	if err = errors.Join(err, f.Close()); err != nil {
		c.bytes.Add(-copied)
		to.Discard()
		return err
	}
	c.unavailable.Store(0)
	to.Commit(ctx, e.MTime, func(err error) {
		if err != nil {
			c.bytes.Add(-copied)
			c.failed(ctx, e, err)
			return
		}
		c.files.Add(1)
		c.step()
	})
	return nil
}

// maxUnavailable is how many files in a row are tried that cannot be had, since
// nobody answers, before the rest is not.
const maxUnavailable = 32

// failed names a file that was not copied, or ends the copying if every further
// file would fail alike.
func (c *copying) failed(ctx context.Context, e *client.Entry, err error) {
	if ctx.Err() != nil {
		return // get says why
	}
	err = errs.WrapOnce(err, "get", e.Path)
	switch kind := errs.KindOf(err); {
	case full(err):
		if none := c.to.CheckSpace(e.Size); full(none) {
			c.stop(none)
			return
		}
	case kind == errs.Unavailable || kind == errs.Timeout:
		if c.unavailable.Add(1) == maxUnavailable {
			c.stop(fmt.Errorf("%d files in a row could not be had; the last one: %w", maxUnavailable, err))
			return
		}
	}
	c.add(err)
}

// full reports whether the destination refuses what it may refuse to every file,
// and not for the sake of a name.
func full(err error) bool {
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
