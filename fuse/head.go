package fuse

import (
	"context"
	"sync/atomic"
	"time"

	"millrace/internal/errs"
)

const (
	// headMost is up to which size a file is read whole by its first open. Of a
	// longer one it reads a byte.
	headMost = 1 << 20
	// maxHeads bounds the memory for what no READ has asked for yet. Beyond, opens
	// read a byte, too.
	maxHeads = 64 << 20
	// headTimeout is how long an open waits for that. It is meant for an outage: with an
	// under-store that is only slow or throttles, the open must still find the right version.
	headTimeout = 15 * time.Second
)

// head is what was read of a file when it was opened, from its start on, and is
// kept for the READs to come.
type head struct {
	bytes atomic.Pointer[[]byte]
	of    *atomic.Int64 // the memory of all heads
}

// read fills p from the head, and reports whether that has all of it.
func (h *head) read(p []byte, off int64) bool {
	b := h.bytes.Load()
	if b == nil {
		return false
	}
	end := off + int64(len(p))
	whole := end <= int64(len(*b))
	if whole {
		copy(p, (*b)[off:end])
	}
	if end >= int64(len(*b)) {
		h.drop() // READs come in order, and the kernel keeps what they bring
	}
	return whole
}

func (h *head) drop() {
	if b := h.bytes.Swap(nil); b != nil {
		h.of.Add(-int64(len(*b)))
	}
}

// begin sees to it that a file which is opened for copying can be read, if
// nobody has read anything of that version through its node yet: the mount may
// believe in a version that is gone, and an open is the last moment to take
// another. That is errs.Stale. Other errors are for the READs to tell.
func (f *fsys) begin(ctx context.Context, o *openFile) error {
	if o.size == 0 || o.node.tried.Load() {
		return nil
	}
	if o.local.seek(ctx, f.pass, o) {
		o.node.tried.Store(true)
		return nil
	}
	n := o.size
	if n > headMost {
		n = 1
	}
	if f.heads.Add(n) > maxHeads {
		f.heads.Add(1 - n)
		n = 1
	}
	b := make([]byte, n)
	bound, cancel := context.WithTimeout(ctx, headTimeout)
	defer cancel()
	got, lent, err := o.file.ReadOrLend(bound, b, 0)
	if lent != nil {
		lent.Release() // was not used: a READ finds the bytes where they are
	}
	if lent != nil || int64(got) < n {
		f.heads.Add(-n)
		switch {
		case lent != nil:
			o.node.tried.Store(true)
		case errs.KindOf(err) == errs.Stale:
			return err
		}
		return nil
	}
	o.node.tried.Store(true)
	o.head.of = &f.heads
	o.head.bytes.Store(&b)
	return nil
}
