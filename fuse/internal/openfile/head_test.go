package openfile

import (
	"context"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/kernel"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// remoteFile has zeros on another host, or fails.
type remoteFile struct {
	File
	err error
}

func (remoteFile) Descriptor(context.Context, bool) (Descriptor, error) { return nil, errs.NotCached }

func (f remoteFile) ReadOrLend(_ context.Context, p []byte, _ int64) (int, Loan, error) {
	if f.err != nil {
		return 0, nil, f.err
	}
	clear(p)
	return len(p), nil, nil
}

func (remoteFile) Close() error { return nil }

func TestMemoryOfHeadsIsGivenBack(t *testing.T) {
	t.Parallel()
	files := NewTable(nil, nil, kernel.NewRequests(t.Context()), nil, nil, false)
	open := func(failure error) *Handle {
		h := &Handle{File: remoteFile{err: failure}, Size: 100_000}
		_, err := files.ReadHead(t.Context(), h)
		must.OK(t, err)
		return h
	}
	wantKept := func(when string, want int64) {
		t.Helper()
		if got := files.heads.inUse.Load(); got != want {
			t.Errorf("%s, %d bytes are kept, want %d", when, got, want)
		}
	}
	h, buf := open(nil), make([]byte, 64<<10)
	for _, off := range []uint64{0, 64 << 10} {
		res, _ := files.Read(nil, &gofuse.ReadIn{Offset: off, Size: 64 << 10}, buf, h)
		if b, _ := res.Bytes(nil); (&b[0] == &buf[0]) != (off == 0) {
			t.Errorf("at %d: only the last READ is to go without a copy", off)
		}
		wantKept("during a reply", 128<<10)
		res.Done()
	}
	wantKept("after the last READ", 0)
	files.CloseFile(open(nil))
	wantKept("after a close without a READ", 0)
	open(errs.Timeout)
	wantKept("after an outage", 0)
}
