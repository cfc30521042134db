package main

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/fuse"
	"millrace/internal/errs"
)

func (a *app) putCommand() *cobra.Command {
	p := &putter{bulk: bulk{app: a, verb: "put", past: "copied"}}
	c := &cobra.Command{
		Use:   "put SRC... DST",
		Short: "Copy files into an under-store that has write=through",
		Long: "Copies the local file SRC, or standard input for -, to DST. It copies into DST if that is a directory or\n" +
			"ends with a slash. With -r SRC may be a directory; SRC/. stands for what is in it. Missing directories\n" +
			"are made. A file appears when the under-store has all of it, and not before.",
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			sources, dst := args[:len(args)-1], args[len(args)-1]
			into, piped := strings.HasSuffix(dst, "/"), slices.Contains(sources, "-")
			if piped && (into || len(sources) > 1) {
				return usagef("standard input has no name: want - as the only SRC, and the path of a file as DST")
			}
			if err := distinctNames(sources); err != nil {
				return err
			}
			return p.run(cmd, []*string{&dst}, func(ctx context.Context) error {
				if piped {
					return p.stream(ctx, cmd.InOrStdin(), dst)
				}
				return p.put(ctx, sources, dst, into)
			})
		},
	}
	c.Flags().BoolVarP(&p.recursive, "recursive", "r", false, "copy directories")
	c.Flags().BoolVarP(&p.noClobber, "no-clobber", "n", false, "skip files that are there already")
	p.flags(c)
	return c
}

type putter struct {
	bulk

	recursive, noClobber bool
}

func (p *putter) put(ctx context.Context, sources []string, dst string, into bool) (err error) {
	if !into {
		if into, err = p.isDirectory(ctx, dst); err != nil {
			return err
		}
	}
	if !into && len(sources) > 1 {
		return errs.E(errs.NotDir, "put", dst, nil).WithHint("with a slash at its end, a missing directory is made")
	}
	return p.all(ctx, func(yield func(task) bool) {
		for _, src := range sources {
			to := dst
			if into {
				to = path.Join(dst, cleanPath(filepath.Base(src))) // ".." does not lead out
			}
			if !yield(p.source(ctx, src, to)) {
				return
			}
		}
	})
}

// source returns the work on what the user has named.
func (p *putter) source(ctx context.Context, src, dst string) task {
	switch fi, err := os.Stat(src); {
	case err != nil:
		return failedTask(err)
	case !fi.IsDir():
		return task{do: func() error { return p.file(ctx, src, dst) }}
	case !p.recursive:
		return failedTask(errs.E(errs.IsDir, "put", src, nil).WithHint("copy a directory with -r"))
	}
	if err := p.checkOutside(ctx, src, dst); err != nil {
		return failedTask(err)
	}
	return task{true, func() error { return p.tree(ctx, src, dst) }}
}

// checkOutside refuses to copy a directory into itself, which would never end.
func (p *putter) checkOutside(ctx context.Context, src, dst string) error {
	mounts, err := p.s.ListUFS(ctx)
	if err != nil {
		return err
	}
	local, err := filepath.Abs(src)
	if err != nil {
		return err
	}
	if place, mounted := fuse.Lookup(src); mounted && atOrBelow(dst, place.Path) || atOrBelow(uriOf(mounts, dst), "file://"+local) {
		return errs.E(errs.Invalid, "put", src, errors.New("a directory cannot be copied into itself"))
	}
	return nil
}

func (p *putter) tree(ctx context.Context, src, dst string) error {
	dir, err := os.Open(src)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	fi, err := dir.Stat()
	if err != nil {
		return err
	}
	mode := uint32(fi.Mode().Perm() | 0o700) // it has to be filled
	if _, err := p.s.Mkdir(ctx, dst, client.MkdirOptions{Parents: true, Attr: client.AttrChange{Mode: &mode}}); err != nil {
		return err
	}
	p.dirs.Add(1)
	return p.all(ctx, func(yield func(task) bool) {
		for {
			entries, err := dir.ReadDir(namesAtOnce)
			for _, e := range entries {
				if !yield(task{e.IsDir(), func() error { return p.child(ctx, e, src+"/"+e.Name(), path.Join(dst, e.Name())) }}) {
					return
				}
			}
			if err != nil {
				if !errors.Is(err, io.EOF) {
					yield(failedTask(err))
				}
				return
			}
		}
	})
}

// child copies what a directory holds. A link counts as the file that it leads to.
func (p *putter) child(ctx context.Context, e fs.DirEntry, src, dst string) error {
	if e.IsDir() {
		return p.tree(ctx, src, dst)
	}
	if !e.Type().IsRegular() {
		if fi, err := os.Stat(src); errors.Is(err, fs.ErrNotExist) || err == nil && !fi.Mode().IsRegular() {
			p.leave(client.LeftOut{Path: src, Err: errors.New("it is neither a file nor a link to one")})
			return nil
		}
	}
	return p.file(ctx, src, dst)
}

func (p *putter) file(ctx context.Context, src, dst string) error {
	f, err := os.Open(src)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	fi, err := f.Stat()
	if err != nil {
		return err
	}
	if !fi.Mode().IsRegular() {
		return p.stream(ctx, f, dst)
	}
	return p.write(ctx, f, fi.Size(), dst, client.AttrChange{Mode: new(uint32(fi.Mode().Perm()))})
}

// stream copies from a pipe or a terminal. A read of these cannot be interrupted, so
// after Ctrl-C it is left to end with the process.
func (p *putter) stream(ctx context.Context, from io.Reader, dst string) error {
	r, w := io.Pipe()
	defer func() { _ = r.Close() }()
	defer context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })()
	go func() {
		_, err := io.Copy(w, from)
		w.CloseWithError(err)
	}()
	return p.write(ctx, r, 0, dst, client.AttrChange{})
}

// write copies from a reader of about size bytes; 0 if that is not known.
func (p *putter) write(ctx context.Context, from io.Reader, size int64, dst string, a client.AttrChange) error {
	err := p.count(size, func(sent func(int64)) error {
		w, err := p.s.OpenWriter(ctx, dst, client.WriteOptions{Exclusive: p.noClobber, Attr: a})
		if err != nil {
			return err
		}
		defer w.Abort()
		buf := make([]byte, min(max(size, 32<<10), copyBuffer))
		for {
			n, end := from.Read(buf)
			if _, err := w.Write(buf[:n]); err != nil {
				return err
			}
			sent(int64(n))
			if errors.Is(end, io.EOF) {
				return w.Close()
			}
			if end != nil {
				return errs.Wrap(end, "put", dst)
			}
		}
	})
	if p.noClobber && errors.Is(err, errs.Exists) {
		// Not so a name that is only reserved, perhaps by a put that was killed.
		if e, missing := p.s.Stat(ctx, dst, client.StatOptions{}); missing == nil && !e.Dir {
			p.skipped.Add(1)
			return nil
		}
	}
	return err
}
