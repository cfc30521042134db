package copier

import (
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"sync"

	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/internal/errs"
)

const (
	// A file of up to maxWhole is one part. A larger one is read in parts of partSize, or of a
	// multiple if there would be too many. These are also the parts of an upload.
	maxWhole = 16 << 20
	partSize = 8 << 20
	// partsAhead bounds the parts of one file that are being read, or wait for their turn.
	partsAhead = 32
)

// part is a range of the source, in memory until free is called.
type part struct {
	offset int64
	data   []byte
	md5    []byte // nil unless it is a part of an upload
	crc    uint32 // of the first part alone
	err    error
	read   chan struct{}
	free   func()
}

// parts reads a file with several requests at a time, and gives out its bytes in order.
type parts struct {
	f      *file
	count  int
	want   *checksum // of the source; nil if it has none
	queue  chan *part
	err    error // why queue was closed early
	cancel context.CancelFunc
	wg     sync.WaitGroup

	head *part // has left the queue, and was not given out
	// Of the parts that were given out:
	given int
	crc   uint32
	md5s  []byte
}

func (f *file) layout() sender.Layout {
	if f.size <= maxWhole {
		return maxWhole
	}
	return sender.Even(f.size, partSize)
}

// readParts begins to read. close must follow.
func (f *file) readParts(ctx context.Context) *parts {
	r := &parts{f: f, count: f.layout().Count(f.size), queue: make(chan *part, partsAhead)}
	ctx, r.cancel = context.WithCancel(ctx)
	r.wg.Go(func() {
		defer close(r.queue)
		for _, e := range f.layout().Parts(f.size) {
			if r.err = r.start(ctx, e.Offset, e.Length); r.err != nil {
				return
			}
		}
	})
	return r
}

// start begins to read a part. Memory is taken in the order in which it is freed, so that files do
// not wait for each other in a circle.
func (r *parts) start(ctx context.Context, offset, length int64) error {
	f := r.f
	memory, weight := f.s.memoryOf(f.to.GetId()), min(length, f.s.cfg.Memory)
	if err := f.pace.Pay(ctx, length); err != nil {
		return err
	}
	if err := memory.Acquire(ctx, weight); err != nil {
		return err
	}
	data, release := f.s.buffer(length)
	p := &part{offset: offset, data: data, read: make(chan struct{}), free: func() { release(); memory.Release(weight) }}
	r.wg.Go(func() {
		defer close(p.read)
		p.err = f.read(ctx, p.data, offset)
		if offset == 0 {
			p.crc = crcUpdate(0, p.data)
		}
		if p.err == nil && r.count > 1 && f.toBucket() {
			p.md5 = md5Of(p.data)
		}
	})
	r.queue <- p // close empties it
	return nil
}

// buffer lends one of whole pages, unless that would be far too large or is rarely needed.
func (s *Service) buffer(length int64) (_ []byte, release func()) {
	if length < block.PageSize/8 || length > maxWhole {
		return make([]byte, length), func() {}
	}
	pages := (length + block.PageSize - 1) / block.PageSize
	pool := &s.buffers[pages-1]
	buf, ok := pool.Get().(*[]byte)
	if !ok {
		buf = new(make([]byte, pages*block.PageSize))
	}
	return (*buf)[:length], func() { pool.Put(buf) }
}

// peek waits for the next part, and keeps it.
func (r *parts) peek() (*part, error) {
	if r.head == nil {
		if r.head = <-r.queue; r.head == nil {
			if r.err == nil {
				return nil, io.EOF
			}
			return nil, r.err
		}
	}
	<-r.head.read
	return r.head, r.head.err
}

// next gives out the next part, which the caller frees. It keeps the last one back if the file does
// not match its checksum.
func (r *parts) next() (*part, error) {
	p, err := r.peek()
	if err != nil {
		return nil, err
	}
	if r.md5s = append(r.md5s, p.md5...); p.offset == 0 {
		r.crc = p.crc
	} else {
		r.crc = crcUpdate(r.crc, p.data)
	}
	if r.given++; r.want != nil {
		if p.err = r.want.add(p, r.crc, r.given == r.count); p.err != nil {
			return nil, p.err
		}
	}
	r.head = nil
	return p, nil
}

// sent frees a part that the target has.
func (r *parts) sent(p *part) {
	if p.free(); r.count > 1 {
		r.f.progress(int64(len(p.data)))
	}
}

// close ends the reads, and frees the parts that were not given out.
func (r *parts) close() {
	r.cancel()
	for p, _ := r.peek(); p != nil; p, _ = r.peek() {
		p.free()
		r.head = nil
	}
	r.wg.Wait()
}

// etag returns what S3 calls an object that was sent in these parts.
func (r *parts) etag() string {
	if r.count == 1 {
		return hex.EncodeToString(r.md5s)
	}
	return fmt.Sprintf("%x-%d", md5Of(r.md5s), r.count)
}

// body is parts as ufs.Writer.Put wants them. It can go back only within a part.
type body struct {
	parts *parts
	held  *part
	err   error // of the source, which the store may not pass on as it is
}

// ReadAt implements io.ReaderAt.
func (b *body) ReadAt(p []byte, off int64) (n int, _ error) {
	for n < len(p) && b.err == nil {
		switch at := off + int64(n); {
		case at >= b.parts.f.size:
			return n, io.EOF
		case at < b.held.offset:
			b.err = errs.Errorf(errs.Unavailable, "the target's under-store has failed in the middle of the file")
		case at < b.held.offset+int64(len(b.held.data)):
			n += copy(p[n:], b.held.data[at-b.held.offset:])
		default:
			b.parts.sent(b.held)
			b.held, b.err = b.parts.next()
		}
	}
	return n, b.err
}
