package objstore

import (
	"context"
	"errors"
	"fmt"
	"io"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

// Read opens the bytes e of one version of a file: one GET, whose answer is
// checked against obj and e before a byte of it is passed on.
func (s *Store) Read(ctx context.Context, obj ufs.Object, e block.Extent) (io.ReadCloser, error) {
	const op = "read"
	if err := s.checkPath(op, obj.Path); err != nil {
		return nil, err
	}
	if err := backend.CheckExtent(obj, e); err != nil {
		return nil, errs.E(errs.Invalid, op, s.cfg.Name(obj.Path), err)
	}
	content, err := s.bucket.Get(ctx, s.cfg.Key(obj.Path), obj, e)
	if err != nil {
		return nil, s.cfg.Fail(op, obj.Path, err)
	}
	b := &body{store: s, path: obj.Path, ctx: ctx, body: content, left: e.Length}
	return s.cfg.Limiter.Body(ctx, b, s.cfg.Name(obj.Path)), nil
}

// body passes on exactly the bytes that were asked for.
type body struct {
	store *Store
	path  string
	ctx   context.Context //nolint:containedctx // the reader's life is the request's
	body  io.ReadCloser
	left  int64
	err   error // sticky
}

// Read reads the next bytes.
func (b *body) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	if len(p) == 0 {
		return 0, nil
	}
	if b.left == 0 {
		return 0, b.end()
	}
	if err := b.ctx.Err(); err != nil { // net/http notices that only in another goroutine
		b.err = b.fail(err)
		return 0, b.err
	}
	n, err := b.body.Read(p[:min(int64(len(p)), b.left)])
	b.left -= int64(n)
	switch {
	case err == nil || (b.left == 0 && errors.Is(err, io.EOF)):
		return n, nil
	case errors.Is(err, io.EOF):
		err = io.ErrUnexpectedEOF
	}
	b.err = b.fail(err)
	return n, b.err
}

// end sees to it that nothing follows the last byte, which a server that sent
// no length could do.
func (b *body) end() error {
	var one [1]byte
	n, err := b.body.Read(one[:])
	switch {
	case n > 0:
		b.err = errs.E(errs.Corrupt, "read", b.store.cfg.Name(b.path), errors.New("the server sends more than was asked for"))
	case errors.Is(err, io.EOF):
		b.err = io.EOF
	default:
		b.err = b.fail(err)
	}
	return b.err
}

// fail classifies an error in mid-body: none of them says that the object is
// not there, so that all but the caller's own are worth another request.
func (b *body) fail(err error) error {
	if b.ctx.Err() != nil {
		return errs.Wrap(b.ctx.Err(), "read", b.store.cfg.Name(b.path))
	}
	return errs.E(errs.Unavailable, "read", b.store.cfg.Name(b.path), fmt.Errorf("%d bytes are missing: %w", b.left, err))
}

// Close ends the request. A body that was read to its end leaves its
// connection to the next request; any other takes it along.
func (b *body) Close() error {
	if b.err == nil {
		b.err = errs.E(errs.Invalid, "read", b.store.cfg.Name(b.path), backend.ErrClosed)
	}
	return b.body.Close()
}
