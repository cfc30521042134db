package fuse

import (
	"context"
	"errors"
	"io"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/internal/tracing"
)

// localAgain is how long a file that was not wholly here is read through the
// client before its descriptor is asked for again.
const localAgain = time.Second

// span is a range of lengths in bytes, both ends included.
type span struct{ from, to int64 }

func (s span) has(n int64) bool { return n >= s.from && n <= s.to }

func (f *fsys) Read(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	if f.unopened != nil {
		return f.readUnopened(cancel, in, buf)
	}
	o, ok := f.files.get(in.Fh)
	if !ok {
		return nil, gofuse.EBADF
	}
	return f.read(cancel, in, buf, o)
}

// read answers a READ of an open file.
func (f *fsys) read(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte, o *openFile) (gofuse.ReadResult, gofuse.Status) {
	off := int64(in.Offset)
	want := min(int64(in.Size), int64(len(buf)), o.size-off)
	switch {
	case o.opening != nil && o.opening.gone.Load():
		return nil, f.faults.status("read", o.node.path(), errs.E(errs.Stale, "", "", errors.New("the object was replaced, and others opened the new one")))
	case want <= 0:
		return gofuse.ReadResultData(nil), gofuse.OK
	}
	if res := f.replies.ofHead(&o.head, buf[:want], off); res != nil {
		f.req.spans.Of(cancel).Note(tracing.Buffer)
		f.metrics.readBytes.Add(float64(want))
		return res, gofuse.OK
	}
	ctx := f.req.context(cancel, in.Pid)
	defer ctx.end()
	o.local.seek(ctx, f.pass, o)
	res, status := f.readFile(ctx, o, buf[:want], off)
	if status == gofuse.OK {
		f.metrics.readBytes.Add(float64(want))
	}
	return res, status
}

// readFile answers with what the client has: bytes in buf, or in a local file
// from which they are spliced.
func (f *fsys) readFile(ctx context.Context, o *openFile, buf []byte, off int64) (gofuse.ReadResult, gofuse.Status) {
	if !f.mayBeSpliced(o, off, int64(len(buf))) {
		return f.answer(f.readAt(ctx, o, buf, off))
	}
	n, lent, err := o.file.ReadOrLend(ctx, buf, off)
	if lent == nil {
		return f.answer(f.outcome(o, buf, n, err))
	}
	if p := f.replies.ofLoan(f, o, lent, off, int64(len(buf))); p != nil {
		return p, gofuse.OK
	}
	lent.Release()
	return f.answer(f.readAt(ctx, o, buf, off)) // finds out whether the local file fails
}

// mayBeSpliced reports whether a read of n bytes should be, if a local file has
// them. One that does not begin with a page takes more of a pipe than its bytes.
func (f *fsys) mayBeSpliced(o *openFile, off, n int64) bool {
	return f.spliced.has(n) && off%int64(os.Getpagesize()) == 0 && !o.local.copied.Load()
}

func (f *fsys) answer(b []byte, status gofuse.Status) (gofuse.ReadResult, gofuse.Status) {
	if status != gofuse.OK {
		return nil, status
	}
	return f.replies.of(b), gofuse.OK
}

// readAt fills p through the client.
func (f *fsys) readAt(ctx context.Context, o *openFile, p []byte, off int64) ([]byte, gofuse.Status) {
	n, err := o.file.ReadAtContext(ctx, p, off)
	return f.outcome(o, p, n, err)
}

// outcome answers with p, of which the client filled n bytes.
func (f *fsys) outcome(o *openFile, p []byte, n int, err error) ([]byte, gofuse.Status) {
	switch {
	case n == len(p):
		return p, gofuse.OK
	case err == nil || errors.Is(err, io.EOF):
		// A short answer would be the file's end to the kernel.
		err = errs.E(errs.Internal, "read", o.node.path(), io.ErrUnexpectedEOF)
	case errs.KindOf(err) == errs.Stale:
		f.entries.Drop(o.node.path())
		switch {
		case o.opening != nil: // else others may read on what they have of it
			o.node.tried.Store(false)
		case !o.node.tried.Load(): // the READ looks again
			return nil, gofuse.Status(syscall.ESTALE)
		}
	}
	return nil, f.faults.status("read", o.node.path(), err)
}

// local is about the local file of an open one: from when all of it is on this
// host, the client reads it there.
type local struct {
	found  atomic.Bool  // the client has it, and knows better from then on
	copied atomic.Bool  // it cannot be spliced
	ask    atomic.Int64 // not before that moment of the table's
}

// seek sees to it that the client reads from the local file, and reports whether
// there is one. It does not ask if that was done a moment ago: the reads beside the
// one that asks do not wait.
func (l *local) seek(ctx context.Context, p *passthrough, o *openFile) bool {
	if l.found.Load() {
		return true
	}
	if !l.later(p.table, time.Now()) {
		return false
	}
	d, err := p.ask(ctx, o.file, false)
	if err != nil {
		return false // it is not here: the client knows where it is
	}
	if !holds(d, o.size) {
		_ = d.Close() // nothing was written
		return false
	}
	o.file.UseDescriptor(d)
	l.found.Store(true)
	return true
}

// later puts off the next question, and reports whether it was time for one.
func (l *local) later(t *table, now time.Time) bool {
	ask := l.ask.Load()
	return int64(t.epoch.Moment(now)) >= ask && l.ask.CompareAndSwap(ask, int64(t.epoch.Moment(now.Add(localAgain))))
}

// holds reports whether the local file has all bytes of a version: a short
// one would be read as the file's end.
func holds(d Descriptor, size int64) bool {
	base, length := d.Extent()
	var st unix.Stat_t
	return length == size && unix.Fstat(d.FD(), &st) == nil && st.Size >= base+length
}
