package fetch

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"millrace/block"
	"millrace/cacheworker/internal/bufpool"
	"millrace/cacheworker/internal/origin"
	"millrace/internal/errs"
)

// maxUnwritten bounds the pages that have been received and wait for the disk. Further ones are dropped.
const maxUnwritten = 256 << 20 / block.PageSize

// failurePause is how long a failed write is expected to repeat itself. Recalling the descriptors that
// block an eviction takes as long.
const failurePause = time.Second

// Writing optional replicas may take writeShare of the time, and writeBurst microseconds, a second, at once.
const writeShare, writeBurst = 0.5, 1e6

// HasTimeForReplicas reports whether optional replicas have taken less than their share of the disk's time lately.
func (f *Fetcher) HasTimeForReplicas() bool { return f.writeTime.Tokens() > 0 }

// DiskLags reports whether optional replicas arrive faster than they are written. Their read-ahead should
// pause, since it might be dropped before its reader comes.
func (f *Fetcher) DiskLags() bool { return f.unwritten.Load() >= maxUnwritten/4 }

// DropsReplicas reports whether the pages of an optional replica would probably not be written now.
func (f *Fetcher) DropsReplicas() bool {
	failed := f.writeFailed.Load()
	return f.unwritten.Load() >= maxUnwritten || failed != nil && time.Since(*failed) < failurePause
}

// writeBehind holds the pages of an optional replica's fetch, and serves them until they are in the tier.
type writeBehind struct {
	received progress
	first    int64
	pages    []*[block.PageSize]byte // each is set before it is published
	refs     atomic.Int32            // its readers and its fetch
}

func newWriteBehind(first, end int64) *writeBehind {
	b := &writeBehind{first: first, pages: make([]*[block.PageSize]byte, end-first)}
	b.refs.Store(1)
	return b
}

func (b *writeBehind) write(off int64, data []byte) error {
	page, buf := off/block.PageSize, bufpool.Pages.Get()
	copy(buf[:], data)
	b.pages[page-b.first] = buf
	b.received.publish(page + 1)
	return nil
}

// ref adds a reader, unless the pages are gone.
func (b *writeBehind) ref() bool {
	for n := b.refs.Load(); n > 0; n = b.refs.Load() {
		if b.refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
	return false
}

func (b *writeBehind) unref() {
	if b.refs.Add(-1) > 0 {
		return
	}
	for _, buf := range b.pages {
		if buf != nil {
			bufpool.Pages.Put(buf)
		}
	}
}

// copyTo passes the bytes e to w as their pages arrive, and returns how many pages it has passed.
func (b *writeBehind) copyTo(ctx context.Context, geo block.Geometry, e block.Extent, w origin.Writer) (int64, error) {
	first, end := geo.PageRange(e)
	for page := first; page < end; page++ {
		err := b.received.wait(ctx, page)
		if part := geo.Page(page).Intersect(e); err == nil {
			err = w.Write(part.Offset, b.pages[page-b.first][part.Offset%block.PageSize:][:part.Length])
		}
		if err != nil {
			return page - first, err
		}
	}
	return end - first, nil
}

// Receive is Ensure for a reader that need not wait for the disk. If the pages are on their way through
// memory, it passes their bytes within e to w, and returns how many pages those were.
func (f *Fetcher) Receive(ctx context.Context, want Pages, e block.Extent, w origin.Writer) (pages int64, err error) {
	fl, _, err := f.join(ctx, want)
	if fl == nil {
		return 0, err
	}
	return fl.receive(ctx, want, e, w)
}

// Follow is Receive that starts no fetch. If none brings the first page, the error is errs.NotCached.
func (f *Fetcher) Follow(ctx context.Context, want Pages, e block.Extent, w origin.Writer) (pages int64, err error) {
	f.mu.Lock()
	fl := f.fetchOf(want.Ticket.FileID, want.First)
	f.mu.Unlock()
	if fl != nil {
		fl.join(ctx, want.Priority)
		pages, err = fl.receive(ctx, want, e, w)
	} else if !want.Handle.Has(want.First) {
		return 0, errs.NotCached
	}
	if err != nil && ctx.Err() == nil { // the failure of an origin must not count as one of this worker
		err = errs.E(errs.NotCached, "", "", err)
	}
	return pages, err
}

func (fl *inFlight) receive(ctx context.Context, want Pages, e block.Extent, w origin.Writer) (pages int64, err error) {
	if fl.behind == nil || !fl.behind.ref() {
		return 0, fl.waitCached(ctx, want)
	}
	defer fl.behind.unref()
	geo := want.Ticket.Geometry()
	return fl.behind.copyTo(ctx, geo, geo.PagesExtent(want.First, min(want.End, fl.end)).Intersect(e), w)
}

// readThenWrite receives a fetch into memory, and then writes it to the tier. It is no error if the tier
// does not take it.
func (f *Fetcher) readThenWrite(ctx context.Context, sink cacheSink) error {
	b, req := sink.fl.behind, sink.fl.req
	defer b.unref()
	// The first handle of a file decides that it is a replica, and the reader's ends before the write.
	if h, err := f.cfg.Tier.Acquire(sink.file, block.Extent{}); err == nil {
		defer h.Release()
	}
	err := f.readInto(ctx, req, origin.SinkFunc(b.write))
	b.received.finish(stopOr(ctx, err))
	if err != nil {
		return err
	}
	f.writeOut(ctx, sink)
	return nil
}

// writeOut writes the received pages of a fetch. The tier counts and logs why that fails.
func (f *Fetcher) writeOut(ctx context.Context, sink cacheSink) {
	b, req := sink.fl.behind, sink.fl.req
	pages := int64(len(b.pages))
	defer f.unwritten.Add(-pages)
	if before := f.unwritten.Add(pages) - pages; before >= maxUnwritten {
		return
	}
	began := time.Now()
	defer func() {
		if f.HasTimeForReplicas() { // or a large copy would hold back all others long after its end
			f.writeTime.ReserveN(time.Now(), int(min(time.Since(began).Microseconds(), writeBurst)))
		}
	}()
	w, err := sink.Open(req.Extent)
	if err == nil {
		defer w.Close()
		_, err = b.copyTo(ctx, req.Ticket.Geometry(), req.Extent, w)
	}
	if err != nil && !errors.Is(err, origin.ErrPresent) {
		f.writeFailed.Store(new(time.Now()))
	}
}
