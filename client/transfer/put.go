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
	// Dereference copies a symbolic link to a file as that file.
	Dereference bool
	// Mounted returns the path in the namespace of a local path that is in a FUSE mount.
	// Put uses it to refuse copying a directory into itself. It may be nil.
	Mounted func(local string) (path string, ok bool)
}

// Put copies local files and directories to dst, or into dst if that is a directory or ends
// with a slash, as it must with several sources. The source "DIR/." stands for the contents
// of DIR. Missing directories are created, and files keep their permissions and extended attributes; outside
// of write-through buckets also their modification times. Below a directory, symbolic links stay links. One to a file is
// copied as that file if it is relative and leaves the directory, or if the under-store has no links.
func Put(ctx context.Context, c *client.Client, sources []string, dst string, o PutOptions) (Stats, error) {
	if err := CheckSources(sources); err != nil {
		return Stats{}, err
	}
	return execute(ctx, c, o.Options, "put", "", func(ctx context.Context, r *run) error {
		return (&putter{run: r, PutOptions: o}).put(ctx, sources, path.Clean(dst), strings.HasSuffix(dst, "/"))
	})
}

// PutStream copies from a reader to the file dst. If ctx ends first, it returns at once,
// although a Read may still be blocked.
func PutStream(ctx context.Context, c *client.Client, from io.Reader, dst string, o PutOptions) (Stats, error) {
	return execute(ctx, c, o.Options, "put", "", func(ctx context.Context, r *run) error {
		r.ok(ctx, (&putter{run: r, PutOptions: o}).stream(ctx, from, dst))
		return nil
	})
}

// putter is one call of Put or PutStream.
type putter struct {
	*run
	PutOptions

	mounts []client.UFSMount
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
	if p.mounts, err = p.client.ListUFS(ctx); err != nil {
		return err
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
		return task{do: func() error { return p.file(ctx, src, dst, false) }}
	case !p.Recursive:
		return failedTask(errs.E(errs.IsDir, "put", src, nil).WithHint("copy a directory with -r"))
	}
	if err := p.checkOutside(src, dst); err != nil {
		return failedTask(err)
	}
	return task{true, func() error { return p.tree(ctx, src, dst, ".") }}
}

// checkOutside refuses to copy a directory into itself, which would never end.
func (p *putter) checkOutside(src, dst string) error {
	local, err := filepath.Abs(src)
	if err != nil {
		return err
	}
	inside := false
	if p.Mounted != nil {
		at, ok := p.Mounted(src)
		inside = ok && nspath.Within(dst, at)
	}
	if at, ok := ufskind.LocalPath(uriOf(p.mounts, dst)); inside || ok && nspath.Within(at, local) {
		return errs.E(errs.Invalid, "put", src, errors.New("a directory cannot be copied into itself"))
	}
	return nil
}

// tree copies a directory, whose path within its source is rel. One that exists keeps its attributes.
func (p *putter) tree(ctx context.Context, src, dst, rel string) error {
	dir, err := os.Open(src)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	fi, err := dir.Stat()
	if err != nil {
		return err
	}
	a, err := p.attrOf(src, fi, dst)
	if err != nil {
		return err
	}
	made, err := p.mkdir(ctx, dst, a, rel != ".")
	if err != nil {
		return err
	}
	p.dirs.Add(1)
	err = p.runAll(ctx, func(yield func(task) bool) {
		for {
			entries, err := dir.ReadDir(pageSize)
			for _, e := range entries {
				if !yield(task{e.IsDir(), func() error { return p.child(ctx, e, src, dst, rel) }}) {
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
	if made && ctx.Err() == nil {
		p.ok(ctx, p.finishDir(ctx, dst, a))
	}
	return err
}

// mkdir reports whether it has made the directory. inTree has it replace a link.
func (p *putter) mkdir(ctx context.Context, dst string, a client.AttrChange, inTree bool) (made bool, _ error) {
	switch there, err := p.client.Stat(ctx, dst, client.StatOptions{}); {
	case err == nil && there.IsLink() && inTree && !p.NoClobber:
		if err := p.client.Remove(ctx, dst, client.RemoveOptions{}); err != nil {
			return false, err
		}
	case err == nil && there.Dir:
		a = client.AttrChange{} // it may be gone by now
	}
	_, err := p.client.Mkdir(ctx, dst, client.MkdirOptions{Parents: true, Attr: whileFilled(a)})
	return err == nil && !a.IsZero(), err
}

// child copies one entry of the local directory dir into dst.
func (p *putter) child(ctx context.Context, e fs.DirEntry, dir, dst, rel string) error {
	src, dst, rel := dir+"/"+e.Name(), path.Join(dst, e.Name()), path.Join(rel, e.Name())
	switch {
	case e.IsDir():
		return p.tree(ctx, src, dst, rel)
	case e.Type().IsRegular():
		return p.file(ctx, src, dst, true)
	case e.Type() != fs.ModeSymlink:
		return errs.E(errs.Unsupported, "put", src, errors.New("it is a pipe, socket or device, and is not copied"))
	}
	target, err := os.Readlink(src)
	if err != nil {
		return err
	}
	fi, err := os.Stat(src)
	toFile := err == nil && fi.Mode().IsRegular()
	if !toFile || !p.Dereference && !leavesTree(rel, target) {
		if err = p.link(ctx, dst, target); !toFile || !errors.Is(err, errs.Unsupported) {
			return err
		}
	}
	return p.file(ctx, src, dst, true)
}

// link makes a symbolic link, in place of a file or link.
func (p *putter) link(ctx context.Context, dst, target string) error {
	if m := mountOf(p.mounts, dst); !m.WriteBack && !ufskind.Of(m.URI).Links {
		return errs.E(errs.Unsupported, "put", dst, errors.New("this under-store has no symbolic links")).WithHint("it has them with write=back")
	}
	if there, err := p.client.Stat(ctx, dst, client.StatOptions{}); err == nil && (p.NoClobber || there.IsLink() && there.Attr.Link == target) {
		p.skipped.Add(1)
		return nil
	} else if err == nil {
		if err := p.client.Remove(ctx, dst, client.RemoveOptions{}); err != nil {
			return err
		}
	}
	return p.track(0, func(func(int64)) error {
		_, err := p.client.Symlink(ctx, dst, target, client.AttrChange{})
		return err
	})
}

// file copies one version of a local file. inTree has it replace a link, and not what that leads to.
func (p *putter) file(ctx context.Context, src, dst string, inTree bool) (err error) {
	for range maxVersions {
		if err = p.version(ctx, src, dst, inTree); !errors.Is(err, errChanged) {
			break
		}
	}
	return err
}

func (p *putter) version(ctx context.Context, src, dst string, inTree bool) error {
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
	a, err := p.attrOf(src, fi, dst)
	if err != nil {
		return err
	}
	return p.write(ctx, newSteadyReader(f, fi), fi.Size(), dst, a, inTree)
}

// attrOf returns the attributes for the copy of a local file. In a write-through bucket, most objects need none.
func (p *putter) attrOf(src string, fi fs.FileInfo, dst string) (client.AttrChange, error) {
	a, err := localAttr(src, fi)
	if m := mountOf(p.mounts, dst); ufskind.Of(m.URI).Bucket && !m.WriteBack {
		if a.MTime = nil; attr.IsUsual(*a.Mode, fi.IsDir()) {
			a.Mode = nil
		}
	}
	return a, errs.WrapOnce(err, "read the attributes of", src)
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
	return p.write(ctx, r, 0, dst, client.AttrChange{}, false)
}

// write uploads one file of about size bytes; 0 if the size is unknown.
func (p *putter) write(ctx context.Context, from io.Reader, size int64, dst string, a client.AttrChange, overLink bool) error {
	err := p.track(size, func(sent func(int64)) error {
		w, err := p.create(ctx, dst, client.WriteOptions{Exclusive: p.NoClobber}, overLink)
		if err != nil {
			return err
		}
		defer w.Abort()
		if old := w.Entry(); old != nil && old.Attr != nil && old.Attr.ACL != "" {
			a.Mode = nil // which would change its ACL
		}
		buf := make([]byte, min(max(size, 32<<10), copyBuffer))
		for {
			n, end := from.Read(buf)
			if _, err := w.Write(buf[:n]); err != nil {
				return err
			}
			sent(int64(n))
			if errors.Is(end, io.EOF) {
				return closeWith(w, a)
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
