package transfer

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
)

// PutOptions are the options of Put and PutStream.
type PutOptions struct {
	Options

	// Recursive allows sources to be directories.
	Recursive bool
	// NoClobber skips files that already exist at the destination.
	NoClobber bool
	// Mounted returns the path in the namespace of a local path that is in a FUSE mount.
	// Put uses it to refuse copying a directory into itself. It may be nil.
	Mounted func(local string) (path string, ok bool)
}

// Put copies local files and directories to dst, or into dst if that is a directory or ends
// with a slash, as it must with several sources. The source "DIR/." stands for the contents
// of DIR. Missing directories are created, and files keep their permission bits. Below a
// directory, a symbolic link to a file is copied as that file, and other links are left out.
func Put(ctx context.Context, c *client.Client, sources []string, dst string, o PutOptions) (Stats, error) {
	if err := CheckSources(sources); err != nil {
		return Stats{}, err
	}
	return execute(ctx, c, o.Options, "put", "", func(ctx context.Context, r *run) error {
		return (&putter{r, o}).put(ctx, sources, path.Clean(dst), strings.HasSuffix(dst, "/"))
	})
}

// PutStream copies from a reader to the file dst. If ctx ends first, it returns at once,
// although a Read may still be blocked.
func PutStream(ctx context.Context, c *client.Client, from io.Reader, dst string, o PutOptions) (Stats, error) {
	return execute(ctx, c, o.Options, "put", "", func(ctx context.Context, r *run) error {
		r.ok(ctx, (&putter{r, o}).stream(ctx, from, dst))
		return nil
	})
}

// putter is one call of Put or PutStream.
type putter struct {
	*run
	PutOptions
}

func (p *putter) put(ctx context.Context, sources []string, dst string, into bool) (err error) {
	if !into {
		if into, err = p.isDirectory(ctx, dst); err != nil {
			return err
		}
	}
	if !into && len(sources) > 1 {
		return errs.E(errs.NotDir, "put", dst, nil).WithHint("end it with a slash to create the directory")
	}
	return p.runAll(ctx, func(yield func(task) bool) {
		for _, src := range sources {
			to := dst
			if into {
				to = path.Join(dst, nspath.Clean(filepath.Base(src))) // ".." does not lead out
			}
			if !yield(p.source(ctx, src, to)) {
				return
			}
		}
	})
}

// source returns the task for one of the sources.
func (p *putter) source(ctx context.Context, src, dst string) task {
	switch fi, err := os.Stat(src); {
	case err != nil:
		return failedTask(err)
	case !fi.IsDir():
		return task{do: func() error { return p.file(ctx, src, dst) }}
	case !p.Recursive:
		return failedTask(errs.E(errs.IsDir, "put", src, nil).WithHint("copy a directory with -r"))
	}
	if err := p.checkOutside(ctx, src, dst); err != nil {
		return failedTask(err)
	}
	return task{true, func() error { return p.tree(ctx, src, dst) }}
}

// checkOutside refuses to copy a directory into itself, which would never end.
func (p *putter) checkOutside(ctx context.Context, src, dst string) error {
	mounts, err := p.client.ListUFS(ctx)
	if err != nil {
		return err
	}
	local, err := filepath.Abs(src)
	if err != nil {
		return err
	}
	inside := false
	if p.Mounted != nil {
		at, ok := p.Mounted(src)
		inside = ok && nspath.Within(dst, at)
	}
	if at, ok := ufskind.LocalPath(uriOf(mounts, dst)); inside || ok && nspath.Within(at, local) {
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
	mode := modeOf(src, fi) | 0o700 // the owner must be able to fill it
	if _, err := p.client.Mkdir(ctx, dst, client.MkdirOptions{Parents: true, Attr: client.AttrChange{Mode: &mode}}); err != nil {
		return err
	}
	p.dirs.Add(1)
	return p.runAll(ctx, func(yield func(task) bool) {
		for {
			entries, err := dir.ReadDir(pageSize)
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

// child copies one entry of a local directory.
func (p *putter) child(ctx context.Context, e fs.DirEntry, src, dst string) error {
	if e.IsDir() {
		return p.tree(ctx, src, dst)
	}
	if !e.Type().IsRegular() {
		if fi, err := os.Stat(src); errors.Is(err, fs.ErrNotExist) || err == nil && !fi.Mode().IsRegular() {
			p.leftOut(client.LeftOut{Path: src, Err: errors.New("it is neither a file nor a link to one")})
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
	return p.write(ctx, f, fi.Size(), dst, client.AttrChange{Mode: new(modeOf(src, fi))})
}

// modeOf returns the mode for the copy of a local file. Like cp it takes no ACL along, but it does not
// give the mask to the group.
func modeOf(src string, fi fs.FileInfo) uint32 {
	l, _ := attr.ReadACL(func(buf []byte) (int, error) { return unix.Getxattr(src, attr.AccessXattr, buf) }) // not all file systems have them
	return attr.Permissions{Mode: uint32(fi.Mode().Perm())}.With(attr.Change{ACL: &l}).Mode
}

// stream copies from a pipe or a terminal. Such a read cannot be interrupted, so it runs
// in a goroutine that is abandoned when ctx ends.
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

// write uploads one file of about size bytes; 0 if the size is unknown.
func (p *putter) write(ctx context.Context, from io.Reader, size int64, dst string, a client.AttrChange) error {
	err := p.track(size, func(sent func(int64)) error {
		w, err := p.client.OpenWriter(ctx, dst, client.WriteOptions{Exclusive: p.NoClobber})
		if err != nil {
			return err
		}
		defer w.Abort()
		if old := w.Entry(); old == nil || old.Attr == nil || old.Attr.ACL == "" { // a mode would change its ACL
			if err := w.SetAttr(a); err != nil {
				return err
			}
		}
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
	if p.NoClobber && errors.Is(err, errs.Exists) {
		// A name that is only reserved, perhaps by a put that was killed, is a failure.
		if e, missing := p.client.Stat(ctx, dst, client.StatOptions{}); missing == nil && !e.Dir {
			p.skipped.Add(1)
			return nil
		}
	}
	return err
}
