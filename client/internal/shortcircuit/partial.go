package shortcircuit

import (
	"context"
	"errors"
	"math"
	"os"
	"sync/atomic"
	"time"

	"millrace/block"
	"millrace/internal/errs"
)

// smallFile is the longest file whose partial descriptor is not worth a request.
const smallFile = 1 << 20

// Partial is a descriptor of the local file into which a worker is still fetching a version.
// The worker tells each read whether its bytes are there; those stay while the file is open.
type Partial struct {
	cache  *Cache
	file   *os.File
	base   int64
	length int64
	worker block.WorkerID
	mark   uint64

	users users
	used  atomic.Int64 // when a read last used it, by Cache.now
}

// FD implements Lender.
func (d *Partial) FD() int { return int(d.file.Fd()) }

// Extent says which bytes of the local file are the version.
func (d *Partial) Extent() (base, length int64) { return d.base, d.length }

// Source returns the worker that fills the file, and the mark by which it knows it.
func (d *Partial) Source() (worker block.WorkerID, mark uint64) { return d.worker, d.mark }

// Read copies bytes that the worker has said are there, and reports whether it got them all.
func (d *Partial) Read(p []byte, off int64) bool {
	n, _ := d.file.ReadAt(p, d.base+off)
	return n == len(p)
}

// Close implements Lender.
func (d *Partial) Close() error {
	if !d.users.leave() {
		return nil
	}
	d.cache.removePartial(d)
	return d.file.Close()
}

// Partial returns the partial descriptor for a read of n bytes, which the caller closes. It
// is nil if there is none, or if the read is too short to gain from it.
func (f *File) Partial(n int) *Partial {
	d := f.partial.Load()
	if n < MinLend || d == nil || !d.users.join() {
		return nil
	}
	d.used.Store(f.cache.now())
	return d
}

func (f *File) requestPartial(worker block.WorkerID) {
	now, ask := f.cache.now(), f.askPartial.Load()
	if now < ask || !f.askPartial.CompareAndSwap(ask, math.MaxInt64) { // one request at a time
		return
	}
	started := f.cache.deps.Background(func(ctx context.Context) {
		again := f.getPartial(ctx, worker)
		f.askPartial.Store(f.cache.now() + int64(again))
	})
	if !started {
		f.askPartial.Store(now + int64(askAgain))
	}
}

// getPartial asks the worker, and returns how long to wait before asking again.
func (f *File) getPartial(ctx context.Context, worker block.WorkerID) (again time.Duration) {
	c := f.cache
	d := &Partial{cache: c, worker: worker, length: f.remote.Size()}
	if ok, soon := c.addPartial(d, f); soon {
		return 0
	} else if !ok {
		return askAgainLate
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var err error
	if d.file, d.base, d.mark, err = f.remote.PartialDescriptor(ctx, worker); err != nil {
		c.removePartial(d)
		if errors.Is(err, errs.Unsupported) {
			return askAgainLate
		}
		return askAgain
	}
	d.users.begin()
	d.used.Store(c.now())
	if !f.partial.CompareAndSwap(nil, d) {
		_ = d.Close() // was not used
	}
	if f.closed.Load() {
		f.dropPartial()
	}
	return askAgain
}

func (f *File) dropPartial() {
	if d := f.partial.Swap(nil); d != nil {
		_ = d.Close() // was only read
	}
}

// now is a monotonic time in nanoseconds.
func (c *Cache) now() int64 { return int64(time.Since(c.began)) }

// addPartial takes a place for d, which removePartial gives back. If there is none, soon says
// that requests in flight hold places, and may well free them.
func (c *Cache) addPartial(d *Partial, f *File) (ok, soon bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || !c.makeRoom() {
		return false, !c.closed && c.reserved > len(c.partials)
	}
	c.reserved++
	c.partials[d] = f
	return true, false
}

func (c *Cache) removePartial(d *Partial) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reserved--
	delete(c.partials, d)
}

// dropIdlePartials takes the partial descriptors from Files that have not used them for a
// while: as long as one is open, nothing of its file can be evicted.
func (c *Cache) dropIdlePartials(now int64) {
	var idle []*File
	c.mu.Lock()
	for d, f := range c.partials {
		if f.partial.Load() == d && now-d.used.Load() >= int64(descriptorIdle) {
			idle = append(idle, f)
		}
	}
	c.mu.Unlock()
	for _, f := range idle {
		f.dropPartial()
	}
}
