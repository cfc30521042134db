package upload

import (
	"context"
	"io"
	"sync"

	"millrace/block"
	"millrace/cacheworker/internal/bufpool"
	"millrace/internal/errs"
)

var errSourceGone = errs.Errorf(errs.Stale, "the object that had the file's bytes is gone")

// body is a range of the file for one request. Stores read it in order
// and in small pieces, and from the start again when they repeat the request. It reads whole pages,
// as the records of segments are.
type body struct {
	a   *attempt
	ctx context.Context //nolint:containedctx // io.ReaderAt has no other place for it
	of  block.Extent

	mu     sync.Mutex
	buf    *[block.PageSize]byte // nil until it is needed
	held   block.Extent          // what buf has, from the start of the range
	stream io.ReadCloser         // yields what follows held; may be nil
}

func (a *attempt) newBody(ctx context.Context, e block.Extent) *body {
	return &body{a: a, ctx: ctx, of: e}
}

// ReadAt implements io.ReaderAt.
func (b *body) ReadAt(p []byte, off int64) (n int, _ error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for n < len(p) && off < b.of.Length {
		if off < b.held.Offset || off >= b.held.End() {
			if err := b.load(off); err != nil {
				return n, b.failed(err)
			}
		}
		copied := copy(p[n:], b.buf[off-b.held.Offset:b.held.Length])
		n, off = n+copied, off+int64(copied)
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

func (b *body) load(off int64) error {
	if b.buf == nil {
		b.buf = bufpool.Pages.Get()
	}
	if b.stream == nil || off != b.held.End() {
		b.closeStream()
		b.stream = b.a.s.cfg.Tree.Open(b.ctx, b.a.r.GetVersion(), b.a.known(), block.Extent{Offset: b.of.Offset + off, Length: b.of.Length - off})
	}
	b.held = block.Extent{Offset: off, Length: min(block.PageSize, b.of.Length-off)}
	_, err := io.ReadFull(b.stream, b.buf[:b.held.Length])
	if err != nil {
		b.held = block.Extent{}
		b.closeStream()
	}
	return err
}

// failed notes why the attempt fails, which the store may not pass on as it is.
func (b *body) failed(err error) error {
	err = readFailure(err, b.a.sourceOnly())
	b.a.unreadable.CompareAndSwap(nil, &err)
	return err
}

// readFailure is a refusal only for an object that may not be read, or is archived.
func readFailure(err error, ofObject bool) error {
	switch kind := errs.KindOf(err); {
	case ofObject && kind == errs.Stale:
		return errSourceGone
	case ofObject && (kind == errs.Permission || kind == errs.Unsupported):
		return err
	default:
		return errs.Errorf(errs.Unavailable, "read the file's bytes: %s", err.Error())
	}
}

func (b *body) closeStream() {
	if b.stream != nil {
		_ = b.stream.Close() // it was only read
		b.stream = nil
	}
}

// close follows the request.
func (b *body) close() {
	if b.closeStream(); b.buf != nil {
		bufpool.Pages.Put(b.buf)
	}
}
