// Package fetch brings missing pages from an origin into the tier, and lets all callers that
// want the same bytes share one in-flight fetch.
//
// Reads, read-ahead and loads all come here. [Fetcher.Start] and [Fetcher.Ensure] fill the
// cache. If they return a [BypassError], [Fetcher.Bypass] serves the bytes without caching them.
//
// Invariants:
//   - A page that can be cached is fetched once, however many callers want it at a time.
//   - A fetch into the cache belongs to the worker: a caller that gives up takes nothing from
//     the others. A bypass ends with its last reader.
//   - Only whole pages are cached, and each is published as it arrives. A failed fetch leaves
//     the pages before the failure and nothing else.
//   - A bypass holds one chunk of memory for each reader at most.
//   - The reader of an optional replica is served from memory before the pages are written
//     ([Fetcher.Receive]). They are dropped if their fetch fails, or the disk is too far behind.
package fetch

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/origin"
	"millrace/cacheworker/internal/placement"
	"millrace/internal/errs"
	"millrace/internal/gopool"
	"millrace/tier"
)

// Config is what a fetcher needs.
type Config struct {
	Tier        *tier.Store
	Origin      origin.Origin // must not return a short read without an error
	Placement   *placement.View
	RequestSize int64 // the most that one fetch asks for, in bytes
	Goroutines  int   // how many idle ones are kept
	// Replaces reports whether f is the current version of its file, in place of the pinned one.
	Replaces func(ctx context.Context, f, pinned tier.File) bool
}

// Fetcher runs the in-flight fetches of a worker. It is safe for concurrent use.
type Fetcher struct {
	Backlog Backlog

	cfg         Config
	pool        *gopool.Pool
	unwritten   atomic.Int64              // pages of optional replicas that wait for the disk
	writeFailed atomic.Pointer[time.Time] // when the tier last refused such a page
	writeTime   *rate.Limiter             // the microseconds that such writes may take

	mu      sync.Mutex
	stopped bool
	fetches map[block.FileID][]*inFlight
	spaces  map[block.FileID][]*Space
}

// New returns a fetcher that is ready to use.
func New(cfg Config) *Fetcher {
	return &Fetcher{
		cfg: cfg, pool: gopool.New(cfg.Goroutines), writeTime: rate.NewLimiter(writeShare*writeBurst, writeBurst),
		fetches: make(map[block.FileID][]*inFlight), spaces: make(map[block.FileID][]*Space),
	}
}

// ErrStopping is returned once the worker stops.
var ErrStopping = errs.E(errs.Unavailable, "", "", errors.New("the worker is stopping"))

// ErrVanished says that a page has arrived in the tier but the caller's handle does not
// see it, because the file was dropped after the handle was acquired. A new handle sees
// the file as it is now. It is also the error if an optional replica's page was not written.
var ErrVanished = errs.E(errs.Busy, "", "", errors.New("the file was dropped from the cache while it was read"))

// BypassError says that the tier could not take or return a page: it has no space, a rule
// forbids it, or its disk fails. A reader can still be served by Bypass.
type BypassError struct{ Err error }

func (e *BypassError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *BypassError) Unwrap() error { return e.Err }

// VanishTries bounds how often one read or load starts over after ErrVanished.
const VanishTries = 4

// Pages are the pages [First, End) of a file, which a caller wants in the tier.
type Pages struct {
	Ticket     *block.Ticket
	Handle     *tier.Handle // pins them
	First, End int64
	Priority   admit.Priority
	Role       placement.Role // as which Handle was acquired
	// RequestSize is the most bytes of one fetch, if that is to be less than usual.
	RequestSize int64
}

// Ensure returns when the first of the pages is present. It joins that page's fetch, or starts
// one that also brings the missing pages behind it.
func (f *Fetcher) Ensure(ctx context.Context, want Pages) error {
	fl, _, err := f.join(ctx, want)
	if fl == nil {
		return err
	}
	return fl.waitCached(ctx, want)
}

// Start begins fetches for the pages that are neither present nor in flight, and raises the
// priority of those in flight. It does not wait, and returns the bytes of the new fetches.
func (f *Fetcher) Start(ctx context.Context, want Pages) (started int64, err error) {
	for want.First < want.End {
		if want.Handle.Has(want.First) {
			want.First++
			continue
		}
		fl, isNew, err := f.join(ctx, want)
		if err != nil {
			return started, err
		}
		if isNew {
			started += fl.req.Extent.Length
		}
		if fl != nil {
			want.First = max(want.First+1, fl.end)
		}
	}
	return started, nil
}

// join returns the fetch that brings the first of the pages, or nil if that is present. A new
// fetch covers the run of missing pages that begins there, up to the size of one request.
func (f *Fetcher) join(ctx context.Context, want Pages) (_ *inFlight, isNew bool, _ error) {
	t, h, page := want.Ticket, want.Handle, want.First
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stopped {
		return nil, false, ErrStopping
	}
	// A fetch leaves the list only after its pages are in the tier, and h pins them. So while
	// the lock is held, a page that is in neither is missing.
	if fl := f.fetchOf(t.FileID, page); fl != nil {
		fl.join(ctx, want.Priority)
		return fl, false, nil
	}
	end := min(want.End, page+cmp.Or(want.RequestSize/block.PageSize, f.RequestPages()))
	if h.Replica() {
		// Workers wait for each other's fetches, whose pages arrive in order. Unaligned ones would each wait
		// for the end of the one before.
		end = min(end, page-page%f.RequestPages()+f.RequestPages())
	}
	for _, fl := range f.fetches[t.FileID] {
		if fl.bypass == nil && fl.first > page {
			end = min(end, fl.first)
		}
	}
	if h.Has(page) {
		return nil, false, nil
	}
	for p := page + 1; p < end; p++ {
		if h.Has(p) {
			end = p
		}
	}
	space, end := f.spaceAt(t.FileID, page, end)
	fl := newInFlight(t, t.Geometry().PagesExtent(page, end), want.Priority)
	fl.space, fl.role = space, want.Role
	if want.Role == placement.Optional {
		fl.behind = newWriteBehind(page, end)
	}
	fl.req.Replica, fl.req.Shared = h.Replica(), true
	fl.req.OwnerFirst = space != nil && space.ownerFirst
	fl.req.Untrusted = space == nil // a master has named the version of a load
	fl.join(ctx, want.Priority)
	f.launch(ctx, fl, f.fill)
	return fl, true, nil
}

// fetchOf returns the in-flight fetch that brings a page into the tier, or nil. mu is held.
func (f *Fetcher) fetchOf(id block.FileID, page int64) *inFlight {
	for _, fl := range f.fetches[id] {
		if fl.bypass == nil && fl.first <= page && page < fl.end {
			return fl
		}
	}
	return nil
}

// launch lists a new fetch and runs read for it. The fetch outlives ctx. mu is held.
func (f *Fetcher) launch(ctx context.Context, fl *inFlight, read func(context.Context, *inFlight) error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	fl.cancel = cancel
	id := fl.req.Ticket.FileID
	f.fetches[id] = append(f.fetches[id], fl)
	if fl.ahead {
		f.Backlog.add(fl.req.Extent.Length)
	}
	f.pool.Do(func() {
		defer f.release(fl)
		err := stopOr(ctx, read(ctx, fl))
		f.mu.Lock()
		remove(f.fetches, id, fl)
		f.mu.Unlock()
		fl.finish(err)
	})
}

// stopOr returns the error of a fetch as its callers are to see it.
func stopOr(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return ErrStopping // or nobody waits for it any more
	}
	return err
}

// release gives up what a fetch held while it ran.
func (f *Fetcher) release(fl *inFlight) {
	fl.cancel()
	f.unrefSpace(fl.space)
	if fl.ahead {
		f.Backlog.remove(fl.req.Extent.Length)
	}
	if fl.bypass != nil {
		f.leaveBypass(fl)
	}
}

// remove takes v off the list of a file, if it is there.
func remove[T comparable](lists map[block.FileID][]T, id block.FileID, v T) {
	if lists[id] = slices.DeleteFunc(lists[id], func(o T) bool { return o == v }); len(lists[id]) == 0 {
		delete(lists, id)
	}
}

// Info describes an in-flight fetch.
type Info struct {
	Priority admit.Priority
	Bypass   int // how many readers share it, if it bypasses the cache
}

// InFlight describes the in-flight fetches of a file.
func (f *Fetcher) InFlight(id block.FileID) (all []Info) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, fl := range f.fetches[id] {
		info := Info{Priority: fl.req.Priority.Current()}
		if fl.bypass != nil {
			info.Bypass = fl.bypass.refs - 1
		}
		all = append(all, info)
	}
	return all
}

// RequestPages returns how many pages one request asks for at most.
func (f *Fetcher) RequestPages() int64 { return max(f.cfg.RequestSize/block.PageSize, 1) }

// Stop cancels all fetches. Their callers, and later ones, get ErrStopping.
func (f *Fetcher) Stop() {
	f.mu.Lock()
	f.stopped = true
	for _, fetches := range f.fetches {
		for _, fl := range fetches {
			fl.cancel()
		}
	}
	f.mu.Unlock()
	f.pool.Stop()
}

// Wait returns when all fetches have ended, after Stop. That may take for ever: a request to a
// frozen under-store cannot always be canceled.
func (f *Fetcher) Wait() { f.pool.Wait() }
