package openfile

import (
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/kernel"
	"millrace/internal/errs"
)

const (
	// smallHead is up to which size a file is read whole by its first open. Of a longer one it reads a byte.
	smallHead = 1 << 20
	// MaxHead takes its place for a thread that reads its files whole.
	MaxHead, headBits = 1 << headBits, 22
	// maxHeadMemory bounds the memory of heads. Beyond, opens read one byte, too.
	maxHeadMemory = 128 << 20
	// HeadTimeout is how long an open waits for that. It is meant for an outage: with an
	// under-store that is only slow or throttles, the open must still find the right version.
	HeadTimeout = 15 * time.Second
)

// head keeps a file that was read with one request, until READs have asked for all of it.
type head struct {
	mu      sync.Mutex
	buf     *headBuffer   // nil if there is none
	due     bool          // a READ at offset 0 is to fetch it
	fetched chan struct{} // closed when that READ is done with it; nil until it begins
	served  int64         // bytes that the handle's READs have asked for
}

// headBuffer has the bytes of a whole file. The head and each reply that points into it are its users.
type headBuffer struct {
	bytes []byte
	users atomic.Int32
	pool  *headPool
}

func (b *headBuffer) release() {
	if b != nil && b.users.Add(-1) == 0 {
		b.pool.inUse.Add(-int64(cap(b.bytes)))
		b.pool.free[bits.Len(uint(cap(b.bytes)-1))].Put(b)
	}
}

// headPool bounds and recycles the memory of heads. The zero value is ready to use.
type headPool struct {
	inUse atomic.Int64            // bytes
	free  [headBits + 1]sync.Pool // *headBuffer, by the binary logarithm of their capacity
}

// get returns a buffer of 1 to MaxHead bytes.
func (p *headPool) get(size int64) *headBuffer {
	class := bits.Len64(uint64(size - 1))
	b, ok := p.free[class].Get().(*headBuffer)
	if !ok {
		b = &headBuffer{bytes: make([]byte, 1<<class), pool: p}
	}
	b.bytes = b.bytes[:size]
	b.users.Store(1)
	p.inUse.Add(int64(cap(b.bytes)))
	return b
}

// wholeReaders are the threads that have read all of their last file above smallHead, as data loaders do.
// Shorter files are no evidence: the kernel's read-ahead may take all of one for a look at its header.
// A wrong guess wastes one file. Threads that share a place push each other out, and those of other PID
// namespaces count as one.
type wholeReaders [1024]atomic.Uint32 // the thread's ID + 1

func (w *wholeReaders) has(thread uint32) bool { return w[thread%uint32(len(w))].Load() == thread+1 }

func (w *wholeReaders) note(h *Handle, whole bool) {
	switch place := &w[h.Opener%uint32(len(w))]; {
	case h.Size <= smallHead:
	case whole:
		place.Store(h.Opener + 1)
	default:
		place.CompareAndSwap(h.Opener+1, 0)
	}
}

// fitsHead reports whether a file is to be read with one request.
func (t *Table) fitsHead(h *Handle) bool {
	return (h.Size <= smallHead || h.Size <= MaxHead && t.wholeReaders.has(h.Opener)) && t.heads.inUse.Load()+h.Size <= maxHeadMemory
}

// fetchHead reads n bytes at the start of a file, and returns them if that is all of it. What the client
// lends is left where it is, for the READs.
func (t *Table) fetchHead(q *kernel.Request, h *Handle, n int64) (*headBuffer, error) {
	q.CancelAfter(HeadTimeout)
	defer q.CancelAfter(0)
	b := t.heads.get(n)
	got, lent, err := h.File.ReadOrLend(q, b.bytes, 0)
	switch {
	case lent != nil:
		lent.Release()
	case int64(got) == h.Size:
		return b, nil
	}
	b.release()
	if int64(got) == n {
		return nil, nil //nolint:nilnil // see above
	}
	return nil, errs.E(errs.KindOf(err), "", "", err)
}

// ReadHead reads the start of a file that is opened for copying, and reports whether it could. The
// mount may believe in a version that is gone, and an open is the last moment to take
// another. That is errs.Stale. Other errors are for the READs to tell.
func (t *Table) ReadHead(q *kernel.Request, h *Handle) (readable bool, _ error) {
	if t.UseLocal(q, h) {
		return true, nil
	}
	n := int64(1)
	if t.fitsHead(h) {
		n = h.Size
	}
	b, err := t.fetchHead(q, h, n)
	if h.head.buf = b; errs.KindOf(err) == errs.Stale && q.Err() == nil { // another attempt needs q
		return false, err
	}
	return err == nil, nil
}

// DeferHead is ReadHead for a version that was read before. The kernel may still have its pages, so the
// file is fetched only when a READ asks for its start.
func (t *Table) DeferHead(h *Handle) { h.head.due = h.Size > smallHead && t.fitsHead(h) }

// awaitDeferred fetches a deferred head, or waits for the READ that does. h.head.mu is held, but not meanwhile.
func (t *Table) awaitDeferred(cancel <-chan struct{}, in *gofuse.ReadIn, h *Handle) {
	q := t.req.Context(cancel, in.Pid)
	defer q.End()
	if fetched := h.head.fetched; fetched != nil {
		h.head.mu.Unlock()
		defer h.head.mu.Lock()
		select {
		case <-fetched:
		case <-q.Done():
		}
		return
	}
	fetched := make(chan struct{})
	defer close(fetched)
	h.head.fetched = fetched
	h.head.mu.Unlock()
	var b *headBuffer
	if !t.UseLocal(q, h) && t.fitsHead(h) {
		b, _ = t.fetchHead(q, h, h.Size) // the READ may still get its part
	}
	h.head.mu.Lock()
	h.head.buf, h.head.due = b, false
}

// fromHead counts a READ of n bytes, and returns the head for the caller to release; nil if there is none.
func (t *Table) fromHead(cancel <-chan struct{}, in *gofuse.ReadIn, h *Handle, n int64) *headBuffer {
	h.head.mu.Lock()
	defer h.head.mu.Unlock()
	if h.head.due && (in.Offset == 0 || h.head.fetched != nil) {
		t.awaitDeferred(cancel, in, h)
	}
	b := h.head.buf
	if h.head.served += n; h.head.served >= h.Size {
		t.wholeReaders.note(h, true)
		h.head.buf = nil // the kernel keeps what READs bring
	} else if b != nil {
		b.users.Add(1)
	}
	return b
}

// dropHead ends the head of a handle that is closed.
func (t *Table) dropHead(h *Handle) {
	h.head.mu.Lock()
	defer h.head.mu.Unlock()
	if h.head.buf != nil || h.head.served > 0 && h.head.served < h.Size {
		t.wholeReaders.note(h, false)
	}
	h.head.buf.release()
	h.head.buf = nil
}
