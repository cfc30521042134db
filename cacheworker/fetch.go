package cacheworker

import (
	"context"
	"errors"
	"slices"
	"sync"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/origin"
	"millrace/cacheworker/internal/placement"
	"millrace/internal/errs"
	"millrace/internal/gopool"
	"millrace/tier"
)

// fetchConfig is what a fetcher needs.
type fetchConfig struct {
	Tier        *tier.Store
	Origin      origin.Origin // must not return a short read without an error
	Placement   *placement.View
	RequestSize int64 // the most that one fetch asks for, in bytes
	Goroutines  int   // how many idle ones are kept
}

// fetcher runs the in-flight fetches of a worker. It is safe for concurrent use.
type fetcher struct {
	cfg  fetchConfig
	pool *gopool.Pool

	mu      sync.Mutex
	stopped bool
	flights map[block.FileID][]*flight
	rooms   map[block.FileID][]*loadRoom
}

// newFetcher returns a fetcher that is ready to use.
func newFetcher(cfg fetchConfig) *fetcher {
	return &fetcher{
		cfg: cfg, pool: gopool.New(cfg.Goroutines),
		flights: make(map[block.FileID][]*flight), rooms: make(map[block.FileID][]*loadRoom),
	}
}

var errStopping = errs.E(errs.Unavailable, "", "", errors.New("the worker is stopping"))

// errVanished says that a page arrived in the tier and a handle does not see
// it: the file was dropped after the handle was acquired, by a free or because
// its backing file was gone. A new handle sees the file as it is now.
var errVanished = errs.E(errs.Busy, "", "", errors.New("the file was dropped from the cache while it was read"))

// unkeptError says that the tier could not take or give a page, for want of
// room or because its disk fails: readers are served all the same.
type unkeptError struct{ err error }

func (e *unkeptError) Error() string { return e.err.Error() }
func (e *unkeptError) Unwrap() error { return e.err }

// vanishTries bounds how often one read or load begins anew because of
// errVanished; then the read is served without being kept.
const vanishTries = 4

// pages are the pages [First, End) of a file, which a caller wants in the tier.
type pages struct {
	Ticket     *block.Ticket
	Handle     *tier.Handle // pins them
	First, End int64
	Priority   admit.Priority
	// ForReader counts the bytes as fetched for a reader whatever the priority: clients open
	// files ahead at the priority of a load.
	ForReader bool
}

// ensure returns when the first of the pages is present. It joins that page's fetch, or starts
// one that also brings the missing pages behind it.
func (f *fetcher) ensure(ctx context.Context, want pages) error {
	fl, err := f.join(ctx, want)
	if fl == nil {
		return err
	}
	if err := fl.wait(ctx, want.First); err != nil {
		return err
	}
	if !want.Handle.Has(want.First) {
		return errVanished
	}
	return nil
}

// start begins fetches for the pages that are neither present nor in flight, and raises the
// priority of those in flight. It does not wait.
func (f *fetcher) start(ctx context.Context, want pages) error {
	for want.First < want.End {
		if want.Handle.Has(want.First) {
			want.First++
			continue
		}
		fl, err := f.join(ctx, want)
		if err != nil {
			return err
		}
		if fl != nil {
			want.First = max(want.First+1, fl.end)
		}
	}
	return nil
}

// join returns the fetch that brings the first of the pages, or nil if that is present. A new
// fetch covers the run of missing pages that begins there, up to the size of one request.
func (f *fetcher) join(ctx context.Context, want pages) (*flight, error) {
	t, h, page := want.Ticket, want.Handle, want.First
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stopped {
		return nil, errStopping
	}
	// A fetch leaves the list only after its pages are in the tier, and h pins them. So while
	// the lock is held, a page that is in neither is missing.
	end := min(want.End, page+f.requestPages())
	for _, fl := range f.flights[t.FileID] {
		switch {
		case fl.bypass != nil:
		case fl.first <= page && page < fl.end:
			fl.join(ctx, want.Priority)
			return fl, nil
		case fl.first > page:
			end = min(end, fl.first)
		}
	}
	if h.Has(page) {
		return nil, nil //nolint:nilnil // no fetch is needed
	}
	for p := page + 1; p < end; p++ {
		if h.Has(p) {
			end = p
		}
	}
	space, end := f.roomAt(t.FileID, page, end)
	fl := newFlight(t, t.Geometry().PagesExtent(page, end), want.Priority)
	fl.room = space
	fl.req.Replica, fl.req.ForReader = h.Replica(), want.ForReader
	fl.req.OwnerFirst = space != nil && space.further
	fl.req.Untrusted = space == nil // a master has named the version of a load
	fl.join(ctx, want.Priority)
	f.launch(ctx, fl, f.fill)
	return fl, nil
}

// launch lists a new fetch and runs read for it. The fetch outlives ctx. mu is held.
func (f *fetcher) launch(ctx context.Context, fl *flight, read func(context.Context, *flight) error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	fl.cancel = cancel
	id := fl.req.Ticket.FileID
	f.flights[id] = append(f.flights[id], fl)
	f.pool.Do(func() {
		defer f.release(fl)
		err := read(ctx, fl)
		if err != nil && ctx.Err() != nil {
			err = errStopping // or nobody waits for it any more
		}
		f.mu.Lock()
		remove(f.flights, id, fl)
		f.mu.Unlock()
		fl.land(err)
	})
}

// release gives up what a fetch held while it ran.
func (f *fetcher) release(fl *flight) {
	fl.cancel()
	f.dropRoom(fl.room)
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

// fetchInfo describes an in-flight fetch.
type fetchInfo struct {
	Priority admit.Priority
	Bypass   int // how many readers share it, if it bypasses the cache
}

// inFlight describes the in-flight fetches of a file.
func (f *fetcher) inFlight(id block.FileID) (all []fetchInfo) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, fl := range f.flights[id] {
		info := fetchInfo{Priority: fl.req.Priority.Current()}
		if fl.bypass != nil {
			info.Bypass = fl.bypass.refs - 1
		}
		all = append(all, info)
	}
	return all
}

// requestPages returns how many pages one request asks for at most.
func (f *fetcher) requestPages() int64 { return max(f.cfg.RequestSize/block.PageSize, 1) }

// stop cancels all fetches. Their callers, and later ones, get errStopping.
func (f *fetcher) stop() {
	f.mu.Lock()
	f.stopped = true
	for _, flights := range f.flights {
		for _, fl := range flights {
			fl.cancel()
		}
	}
	f.mu.Unlock()
	f.pool.Stop()
}

// Wait returns when all fetches have ended, after Stop. That may take for ever: a request to a
// frozen under-store cannot always be canceled.
func (f *fetcher) Wait() { f.pool.Wait() }
