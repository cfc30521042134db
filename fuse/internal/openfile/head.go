package openfile

import (
	"context"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"millrace/internal/errs"
)

const (
	// MaxHead is up to which size a file is read whole by its first open. Of a
	// longer one it reads a byte.
	MaxHead, headBits = 1 << headBits, 20
	// maxHeadMemory bounds the memory for what no READ has asked for yet. Beyond, opens
	// read a byte, too.
	maxHeadMemory = 64 << 20
	// HeadTimeout is how long an open waits for that. It is meant for an outage: with an
	// under-store that is only slow or throttles, the open must still find the right version.
	HeadTimeout = 15 * time.Second
)

// head is what was read of a file when it was opened, from its start on, and is
// kept for the READs to come.
type head struct {
	mu    sync.RWMutex
	bytes *[]byte // from the pool; nil when it has gone back
	pool  *headPool
}

// read fills p from the head, and reports whether that has all of it.
func (h *head) read(p []byte, off int64) bool {
	h.mu.RLock()
	if h.bytes == nil {
		h.mu.RUnlock()
		return false
	}
	end, size := off+int64(len(p)), int64(len(*h.bytes))
	if end <= size {
		copy(p, (*h.bytes)[off:end])
	}
	h.mu.RUnlock()
	if end >= size {
		h.drop() // READs come in order, and the kernel keeps what they bring
	}
	return end <= size
}

// take returns the head if it has exactly n bytes, and else nil. The caller gives it back to the pool.
func (h *head) take(n int64) (b *[]byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.bytes != nil && int64(len(*h.bytes)) == n {
		b, h.bytes = h.bytes, nil
	}
	return b
}

func (h *head) drop() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.bytes != nil {
		h.pool.put(h.bytes)
		h.bytes = nil
	}
}

// headPool bounds and recycles the memory of heads. The zero value is ready to use.
type headPool struct {
	inUse atomic.Int64            // bytes
	free  [headBits + 1]sync.Pool // *[]byte, by the binary logarithm of their capacity
}

// get returns a buffer for a whole file of that size, or for one byte of it.
func (p *headPool) get(size int64) *[]byte {
	if size > MaxHead || p.inUse.Load()+size > maxHeadMemory {
		size = 1
	}
	class := bits.Len64(uint64(size - 1))
	b, ok := p.free[class].Get().(*[]byte)
	if !ok {
		b = new(make([]byte, 1<<class))
	}
	*b = (*b)[:size]
	p.inUse.Add(int64(cap(*b)))
	return b
}

func (p *headPool) put(b *[]byte) {
	p.inUse.Add(-int64(cap(*b)))
	p.free[bits.Len(uint(cap(*b)-1))].Put(b)
}

// ReadHead reads the start of a file that is opened for copying, and reports whether it could. The
// mount may believe in a version that is gone, and an open is the last moment to take
// another. That is errs.Stale. Other errors are for the READs to tell.
func (t *Table) ReadHead(ctx context.Context, h *Handle) (readable bool, _ error) {
	if t.UseLocal(ctx, h) {
		return true, nil
	}
	b := t.heads.get(h.Size)
	bound, cancel := context.WithTimeout(ctx, HeadTimeout)
	defer cancel()
	got, lent, err := h.File.ReadOrLend(bound, *b, 0)
	if lent == nil && got == len(*b) {
		h.head.bytes, h.head.pool = b, &t.heads
		return true, nil
	}
	t.heads.put(b)
	switch {
	case lent != nil:
		lent.Release() // was not used: a READ finds the bytes where they are
		return true, nil
	case errs.KindOf(err) == errs.Stale:
		return false, err
	default:
		return false, nil
	}
}
