package openfile

import (
	"context"
	"errors"
	"io"
	"os"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/kernel"
	"millrace/internal/errs"
	"millrace/internal/tracing"
)

// Span is a range of lengths in bytes, both ends included.
type Span struct{ From, To int64 }

func (s Span) has(n int64) bool { return n >= s.From && n <= s.To }

// Read answers a READ from the version that a handle has opened.
func (t *Table) Read(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte, h *Handle) (gofuse.ReadResult, gofuse.Status) {
	off := int64(in.Offset)
	want := min(int64(in.Size), int64(len(buf)), h.Size-off)
	if want <= 0 {
		return gofuse.ReadResultData(nil), gofuse.OK
	}
	if b := t.fromHead(cancel, in, h, want); b != nil {
		res := t.replies.of(b.bytes[off : off+want])
		res.head = b
		t.req.Spans.Of(cancel).Note(tracing.Buffer)
		t.metrics.readBytes.Add(float64(want))
		return res, gofuse.OK
	}
	ctx := t.req.Context(cancel, in.Pid)
	defer ctx.End()
	t.UseLocal(ctx, h)
	res, status := t.readFile(ctx, h, buf[:want], off)
	if status == gofuse.OK {
		t.metrics.readBytes.Add(float64(want))
	}
	return res, status
}

// Reply answers a READ that was made elsewhere than in the handle's version, and got n bytes or err.
func (t *Table) Reply(h *Handle, buf []byte, n int, err error) (gofuse.ReadResult, gofuse.Status) {
	if err != nil && err != io.EOF { //nolint:errorlint // a wrapped one is a lost connection, not the file's end
		return nil, t.faults.Status("read", h.Ops.Path(), err)
	}
	t.metrics.readBytes.Add(float64(n))
	return t.replies.of(buf[:n]), gofuse.OK
}

// readFile answers with what the client has: bytes in buf, or in a local file
// from which they are spliced.
func (t *Table) readFile(ctx context.Context, h *Handle, buf []byte, off int64) (gofuse.ReadResult, gofuse.Status) {
	if !t.mayBeSpliced(h, off, int64(len(buf))) {
		return t.answer(t.readAt(ctx, h, buf, off))
	}
	n, lent, err := h.File.ReadOrLend(ctx, buf, off)
	if lent == nil {
		return t.answer(t.outcome(h, buf, n, err))
	}
	if p := t.replies.ofLoan(t, h, lent, off, int64(len(buf))); p != nil {
		return p, gofuse.OK
	}
	lent.Release()
	return t.answer(t.readAt(ctx, h, buf, off)) // finds out whether the local file fails
}

// mayBeSpliced reports whether a read of n bytes should be, if a local file has
// them. One that does not begin with a page takes more of a pipe than its bytes.
func (t *Table) mayBeSpliced(h *Handle, off, n int64) bool {
	return t.Spliced.has(n) && off%int64(os.Getpagesize()) == 0 && !h.local.copied.Load()
}

func (t *Table) answer(b []byte, status gofuse.Status) (gofuse.ReadResult, gofuse.Status) {
	if status != gofuse.OK {
		return nil, status
	}
	return t.replies.of(b), gofuse.OK
}

// readAt fills p through the client.
func (t *Table) readAt(ctx context.Context, h *Handle, p []byte, off int64) ([]byte, gofuse.Status) {
	n, err := h.File.ReadAtContext(ctx, p, off)
	return t.outcome(h, p, n, err)
}

// outcome answers with p, of which the client filled n bytes.
func (t *Table) outcome(h *Handle, p []byte, n int, err error) ([]byte, gofuse.Status) {
	switch {
	case n == len(p):
		return p, gofuse.OK
	case err == nil || errors.Is(err, io.EOF):
		// A short answer would be the file's end to the kernel.
		err = errs.E(errs.Internal, "read", h.Ops.Path(), io.ErrUnexpectedEOF)
	case errs.KindOf(err) == errs.Stale && h.Ops.VersionGone():
		return nil, kernel.Retry
	}
	return nil, t.faults.Status("read", h.Ops.Path(), err)
}
