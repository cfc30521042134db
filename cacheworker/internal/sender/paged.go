package sender

import (
	"io"
	"sync"

	"millrace/block"
	"millrace/cacheworker/internal/bufpool"
)

// Paged is the body of a request. Stores read it in order and in small pieces, and from the start again
// when they repeat the request. It reads whole pages, as the records of segments are.
type Paged struct {
	Size int64
	// Fill reads all of a page. Its calls do not overlap.
	Fill func(page []byte, off int64) error

	mu   sync.Mutex
	buf  *[block.PageSize]byte // nil until it is needed
	held block.Extent          // what buf has
}

// ReadAt implements io.ReaderAt.
func (b *Paged) ReadAt(p []byte, off int64) (n int, _ error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for ; n < len(p); off = b.held.End() {
		if off >= b.Size {
			return n, io.EOF
		} else if b.buf == nil {
			b.buf = bufpool.Pages.Get()
		}
		if off < b.held.Offset || off >= b.held.End() {
			b.held = block.Extent{Offset: off, Length: min(block.PageSize, b.Size-off)}
			if err := b.Fill(b.buf[:b.held.Length], off); err != nil {
				b.held = block.Extent{}
				return n, err
			}
		}
		n += copy(p[n:], b.buf[off-b.held.Offset:b.held.Length])
	}
	return n, nil
}

// Release follows the request.
func (b *Paged) Release() {
	if b.buf != nil {
		bufpool.Pages.Put(b.buf)
	}
}
