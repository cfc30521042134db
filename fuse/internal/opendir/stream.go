package opendir

import (
	"context"
	"sync"

	"millrace/fuse/internal/kernel"
	"millrace/internal/errs"
)

const (
	// ChunkSize is how many entries of a listing are handed over at once.
	ChunkSize = 256
	// WindowSize is how many entries an open directory keeps at least (twice
	// as many at most), so that the kernel can ask again for what the
	// program's buffer had no room for.
	WindowSize = 8192
)

// The positions of an open directory: 0 is ".", 1 is "..", and from 2 on the
// listing in its order. The offset of an entry is the position behind it.
const firstListed = 2

// stream is an open directory. It reads a listing once, forward, in
// bounded memory; a position behind its window, or an error, starts the listing anew without the names before it. The kernel
// does not keep its pages (FOPEN_CACHE_DIR): with two readers at once nobody can say
// which listing they are of.
type stream struct {
	dir   Dir
	req   *kernel.Requests
	ahead int

	mu     sync.Mutex // held for a READDIR
	chunks <-chan chunk
	stop   context.CancelFunc
	window []Listed // entries from position base on
	base   uint64
	ended  bool
	failed error // why it has ended early, ahead of its reader
	anew   bool  // listings are to come from the masters
	closed bool
	given
}

// at returns the entry at a position of the listing; ok is false behind its
// end. The caller holds d.mu.
func (d *stream) at(ctx context.Context, pos uint64) (l Listed, ok bool, err error) {
	if d.resumes || pos < d.base {
		if err := d.resume(pos); err != nil { //nolint:contextcheck // as start
			return l, false, err
		}
	}
	if d.chunks == nil && !d.ended {
		d.rewind()
	}
	for pos >= d.base+uint64(len(d.window)) {
		if d.ended {
			return Listed{}, false, d.failed
		}
		if d.chunks == nil {
			d.start() //nolint:contextcheck // the listing outlasts the request
		}
		select {
		case c := <-d.chunks:
			d.take(c)
			if c.err != nil {
				d.resumes = true
				d.rewind()
				return Listed{}, false, c.err
			}
		case <-ctx.Done():
			return Listed{}, false, errs.Wrap(ctx.Err(), "list", d.dir.Path())
		}
	}
	return d.window[pos-d.base], true, nil
}

// start begins a listing.
func (d *stream) start() {
	ctx, stop := d.req.Begin()
	ch, anew := make(chan chunk, d.ahead), d.anew
	d.chunks, d.stop = ch, stop
	d.req.Workers.Go(func() {
		to := Feeder{ctx: ctx, ch: ch}
		if end, err := d.dir.List(ctx, anew, &to); end || err != nil {
			to.send(chunk{err: err, end: end})
		}
	})
}

func (d *stream) take(c chunk) {
	d.window = append(d.window, d.fresh(c)...)
	if drop := len(d.window) - WindowSize; drop > WindowSize {
		d.window = append(d.window[:0:0], d.window[drop:]...)
		d.base += uint64(drop)
	}
	if c.end {
		d.ended = true
		d.halt()
	}
}

// rewind makes the next at start the listing anew.
func (d *stream) rewind() {
	d.halt()
	d.window, d.base, d.ended, d.failed, d.skipped = nil, firstListed, false, nil, nil
}

func (d *stream) halt() {
	if d.stop != nil {
		d.stop()
	}
	d.chunks, d.stop = nil, nil
}

func (t *Table) close(d *stream) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rewind()
	d.closed = true
	t.erasePages(d, 0)
}

// read adds entries from position pos on with add, which reports whether
// there was room.
func (d *stream) read(ctx context.Context, pos uint64, add func(l Listed, next uint64) bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return errs.E(errs.Canceled, "list", d.dir.Path(), nil)
	}
	if pos == 0 && (d.chunks != nil || d.ended) {
		d.rewind() // rewinddir(3) sees the directory as it is now
		d.anew = true
	}
	for first := pos; ; pos++ {
		var l Listed
		if pos >= firstListed {
			var ok bool
			var err error
			if l, ok, err = d.at(ctx, pos); err != nil && pos == first {
				return err
			} else if err != nil || !ok {
				return nil // what there is is answered; the error comes at the next call
			}
			d.note(pos, d.describe(l).Name)
		}
		if !add(l, pos+1) {
			return nil
		}
	}
}
