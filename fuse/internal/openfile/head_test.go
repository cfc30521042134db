package openfile

import (
	"bytes"
	"context"
	"slices"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/kernel"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// remoteFile is on another host. Its byte at an offset is that of byteAt.
type remoteFile struct {
	File
	err   error
	asked *[]int // the lengths of its reads
}

func byteAt(off int64) byte { return byte(off % 251) }

func (remoteFile) Descriptor(context.Context, bool) (Descriptor, error) { return nil, errs.NotCached }

func (f remoteFile) ReadOrLend(ctx context.Context, p []byte, off int64) (int, Loan, error) {
	n, err := f.ReadAtContext(ctx, p, off)
	return n, nil, err
}

func (f remoteFile) ReadAtContext(_ context.Context, p []byte, off int64) (int, error) {
	if *f.asked = append(*f.asked, len(p)); f.err != nil {
		return 0, f.err
	}
	for i := range p {
		p[i] = byteAt(off + int64(i))
	}
	return len(p), nil
}

func (remoteFile) Close() error { return nil }

type headRig struct {
	*Table
	t     *testing.T
	asked []int
}

func newHeadRig(t *testing.T) *headRig {
	t.Helper()
	t.Parallel()
	return &headRig{Table: NewTable(nil, nil, kernel.NewRequests(t.Context()), nil, nil, false), t: t}
}

func (r *headRig) handle(thread uint32, size int64, failure error) *Handle {
	return &Handle{File: remoteFile{err: failure, asked: &r.asked}, Size: size, Opener: thread}
}

func (r *headRig) open(thread uint32, size int64, failure error) *Handle {
	h, q := r.handle(thread, size, failure), r.req.Context(nil, thread)
	defer q.End()
	_, err := r.ReadHead(q, h)
	must.OK(r.t, err)
	return h
}

const readSize = 512 << 10

// read sends a READ, and returns what compares its bytes and ends it.
func (r *headRig) read(h *Handle, off int64) (done func()) {
	res, _ := r.Read(nil, &gofuse.ReadIn{Offset: uint64(off), Size: readSize}, make([]byte, readSize), h)
	return func() {
		got, _ := res.Bytes(nil)
		want := make([]byte, min(readSize, h.Size-off))
		for i := range want {
			want[i] = byteAt(off + int64(i))
		}
		if !bytes.Equal(got, want) {
			r.t.Errorf("wrong bytes at %d", off)
		}
		res.Done()
	}
}

func TestMemoryOfHeadsIsGivenBack(t *testing.T) {
	r := newHeadRig(t)
	wantKept := func(when string, want int64) {
		t.Helper()
		if got := r.heads.inUse.Load(); got != want {
			t.Errorf("%s, %d bytes are kept, want %d", when, got, want)
		}
	}
	h := r.open(1, 600_000, nil)
	second, first := r.read(h, readSize), r.read(h, 0)
	first()
	wantKept("during a reply", 1<<20)
	second()
	wantKept("after the last READ", 0)
	if len(r.asked) != 1 {
		t.Errorf("READs out of order took the requests %v", r.asked)
	}
	h = r.open(1, 600_000, nil)
	first = r.read(h, 0)
	r.CloseFile(h)
	wantKept("during a reply that outlasts the close", 1<<20)
	first()
	r.CloseFile(r.open(1, 100_000, nil))
	wantKept("after a close without a READ", 0)
	r.open(1, 100_000, errs.Timeout)
	wantKept("after an outage", 0)
	for range 2 * maxHeadMemory / smallHead {
		r.open(1, smallHead, nil)
	}
	wantKept("with many open files", maxHeadMemory)
}

func TestWholeReadersGetFilesWithOneRequest(t *testing.T) {
	const size, loader, other = 3 * readSize, 7, 7 + uint32(len(wholeReaders{}))
	inPieces := []int{1, readSize, readSize, readSize}
	r := newHeadRig(t)
	for _, step := range []struct {
		name       string
		thread     uint32
		size, read int64
		again      bool // the version was opened before
		want       []int
	}{
		{"a small file", loader, smallHead, smallHead, false, []int{smallHead}},
		{"that was no evidence", loader, size, size, false, inPieces},
		{"the next one", loader, size, size, false, []int{size}},
		{"another thread", other, size, readSize, false, inPieces[:2]},
		{"pages that the kernel has", loader, size, 0, true, nil},
		{"pages that it has lost", loader, size, size, true, []int{size}},
		{"a header", loader, size, readSize, false, []int{size}},
		{"the next header", loader, size, readSize, false, inPieces[:2]},
		{"a long file", loader, MaxHead + readSize, MaxHead + readSize, false, append([]int{1}, slices.Repeat([]int{readSize}, 9)...)},
		{"no read", loader, MaxHead, 0, false, []int{MaxHead}},
		{"no read again", loader, MaxHead, 0, false, []int{1}},
	} {
		r.asked = nil
		h := r.handle(step.thread, step.size, nil)
		if step.again {
			r.DeferHead(h)
		} else {
			h = r.open(step.thread, step.size, nil)
		}
		for off := int64(0); off < step.read; off += readSize {
			r.read(h, off)()
		}
		if r.CloseFile(h); !slices.Equal(r.asked, step.want) {
			t.Errorf("%s: requests for %v bytes, want %v", step.name, r.asked, step.want)
		}
	}
}
