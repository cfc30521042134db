package localfs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

// Read opens the bytes e of one version of a file. The version is checked when the file is
// opened, and after each read before its bytes are returned.
func (s *Store) Read(ctx context.Context, obj ufs.Object, e block.Extent) (io.ReadCloser, error) {
	const op = "read"
	if err := s.check(ctx, op, obj.Path); err != nil {
		return nil, err
	}
	if err := backend.CheckExtent(obj, e); err != nil {
		return nil, errs.E(errs.Invalid, op, s.uri(obj.Path), err)
	}
	s.observer.Request(ufs.OpGet)
	tree, err := s.tree(op, obj.Path)
	if err != nil {
		return nil, err
	}
	defer tree.close()
	f, err := tree.open(obj.Path, fresh)
	if err != nil {
		return nil, s.fail(op, obj.Path, err)
	}
	r := &reader{store: s, ctx: ctx, f: f, obj: obj, rest: e}
	if err := r.checkVersion(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return r, nil
}

// reader passes on the bytes of one extent of one version.
type reader struct {
	store *Store
	ctx   context.Context //nolint:containedctx // the reader's life is the request's
	f     *os.File
	obj   ufs.Object
	rest  block.Extent
	err   error // sticky
}

// Read reads the next bytes.
func (r *reader) Read(p []byte) (int, error) {
	switch {
	case r.err != nil:
		return 0, r.err
	case len(p) == 0:
		return 0, nil
	case r.rest.IsEmpty():
		return 0, io.EOF
	case r.ctx.Err() != nil:
		return 0, r.failed(r.ctx.Err())
	}
	n, err := r.f.ReadAt(p[:min(int64(len(p)), r.rest.Length)], r.rest.Offset)
	if n == 0 && err != nil && !errors.Is(err, io.EOF) {
		return 0, r.failed(err)
	}
	if err := r.checkVersion(); err != nil {
		r.err = err
		return 0, err
	}
	if n == 0 { // the file ended before the length that the stat found
		return 0, r.failed(io.ErrUnexpectedEOF)
	}
	r.store.observer.FileBytes(int64(n))
	r.rest.Offset += int64(n)
	r.rest.Length -= int64(n)
	return n, nil
}

// checkVersion fails when the file is no longer the version asked for.
func (r *reader) checkVersion() error {
	const op = "read"
	a, err := statFrom(r.f, "", fresh)
	if err != nil {
		return r.store.fail(op, r.obj.Path, err)
	}
	if !a.is(unix.S_IFREG) {
		return errs.E(errs.Stale, op, r.store.uri(r.obj.Path), errors.New("no longer a regular file"))
	}
	if tag := a.tag(); tag != r.obj.Tag || a.size != r.obj.Length {
		return errs.E(errs.Stale, op, r.store.uri(r.obj.Path),
			fmt.Errorf("the version is %s with %d bytes, not %s with %d", tag, a.size, r.obj.Tag, r.obj.Length))
	}
	if a.links > 1 && beingWritten(int(r.f.Fd())) { // it may have bytes of two versions
		return errs.Wrap(errBeingWritten, op, r.store.uri(r.obj.Path))
	}
	return nil
}

func (r *reader) failed(err error) error {
	r.err = r.store.fail("read", r.obj.Path, err)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		r.err = errs.E(errs.Unavailable, "read", r.store.uri(r.obj.Path), err)
	}
	return r.err
}

// Close closes the file.
func (r *reader) Close() error {
	if r.err == nil {
		r.err = errs.E(errs.Invalid, "read", r.store.uri(r.obj.Path), backend.ErrClosed)
	}
	return r.f.Close()
}
