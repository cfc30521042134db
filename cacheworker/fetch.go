package cacheworker

import (
	"context"
	"errors"
	"sync"
	"time"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/origin"
	"millrace/cacheworker/internal/placement"
	"millrace/internal/errs"
	"millrace/internal/gopool"
	"millrace/internal/tracing"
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
	loose   map[block.FileID][]*looseBytes
	rooms   map[block.FileID][]*loadRoom
}

// newFetcher returns a fetcher that is ready to use.
func newFetcher(cfg fetchConfig) *fetcher {
	return &fetcher{
		cfg: cfg, pool: gopool.New(cfg.Goroutines),
		flights: make(map[block.FileID][]*flight), loose: make(map[block.FileID][]*looseBytes), rooms: make(map[block.FileID][]*loadRoom),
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

// ensure returns when the page is present under h, which pins it; it joins
// the page's flight or starts one, for all missing pages in [page, end).
func (f *fetcher) ensure(ctx context.Context, t *block.Ticket, h *tier.Handle, page, end int64, u admit.Priority) error {
	fl, err := f.join(ctx, t, h, page, end, u)
	if fl == nil {
		return err
	}
	if err := fl.wait(ctx, page); err != nil {
		return err
	}
	if !h.Has(page) {
		return errVanished
	}
	return nil
}

// start begins flights for the pages of [first, end) that are neither present
// nor under way, and makes those under way at least as urgent as u.
func (f *fetcher) start(ctx context.Context, t *block.Ticket, h *tier.Handle, first, end int64, u admit.Priority) error {
	for page := first; page < end; {
		if h.Has(page) {
			page++
			continue
		}
		fl, err := f.join(ctx, t, h, page, end, u)
		if err != nil {
			return err
		}
		if fl != nil {
			page = max(page+1, fl.end)
		}
	}
	return nil
}

// join returns the flight that brings the page: the one under way, or a new
// one for the run of missing pages that begins with it, of one request's
// size, and before end. It returns nil if the page is present.
func (f *fetcher) join(ctx context.Context, t *block.Ticket, h *tier.Handle, page, end int64, u admit.Priority) (*flight, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stopped {
		return nil, errStopping
	}
	// A flight leaves the list only after its pages are in the tier, and h
	// pins them: a page in neither is missing, for as long as the lock is held.
	end = min(end, page+f.requestPages())
	for _, fl := range f.flights[t.FileID] {
		switch {
		case fl.first <= page && page < fl.end:
			fl.priority.Raise(u)
			fl.explain(ctx, u)
			return fl, nil
		case fl.first > page:
			end = min(end, fl.first)
		}
	}
	if h.Has(page) {
		return nil, nil //nolint:nilnil // no flight is needed, as the comment says
	}
	for p := page + 1; p < end; p++ {
		if h.Has(p) {
			end = p
		}
	}
	room, end := f.roomAt(t.FileID, page, end)
	fctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	fl := newFlight(page, end, u, cancel)
	fl.replica, fl.room = h.Replica(), room
	fl.explain(ctx, u)
	f.flights[t.FileID] = append(f.flights[t.FileID], fl)
	f.pool.Do(func() { f.fly(fctx, t, fl) })
	return fl, nil
}

// requestPages returns how many pages one request asks for at most.
func (f *fetcher) requestPages() int64 { return max(f.cfg.RequestSize/block.PageSize, 1) }

// fly is the life of a flight.
func (f *fetcher) fly(ctx context.Context, t *block.Ticket, fl *flight) {
	defer fl.cancel()
	defer f.dropRoom(fl.room)
	early := fl.priority.Current() == admit.ReadAhead
	name := "fetch"
	if early {
		name = "fetch ahead"
	}
	ctx, span := tracing.StartShared(ctx, name, &fl.origin)
	err := f.fetch(ctx, t, fl)
	span.End(err)
	if err == nil && early {
		f.welcome(t, fl)
	}
	if err != nil && ctx.Err() != nil {
		err = errStopping // only stop cancels a flight
	}
	f.mu.Lock()
	left := f.flights[t.FileID]
	for i := range left {
		if left[i] == fl {
			left[i] = left[len(left)-1]
			left[len(left)-1] = nil
			left = left[:len(left)-1]
			break
		}
	}
	if f.flights[t.FileID] = left; len(left) == 0 {
		delete(f.flights, t.FileID)
	}
	f.mu.Unlock()
	fl.land(err)
}

// welcome counts pages that were fetched ahead of their reader as used, so
// that they are not evicted as the newest that nobody read.
func (f *fetcher) welcome(t *block.Ticket, fl *flight) {
	if h, err := f.cfg.Tier.Acquire(f.cfg.Placement.FileOf(t, fl.replica), t.Geometry().PagesExtent(fl.first, fl.end)); err == nil {
		h.Release()
	}
}

// fetch reads the flight's pages from the origins into the tier.
func (f *fetcher) fetch(ctx context.Context, t *block.Ticket, fl *flight) error {
	if err := f.cfg.Tier.Admits(tier.FileOf(t), ""); err != nil {
		return &unkeptError{err}
	}
	_, err := f.cfg.Origin.Read(ctx, origin.Request{
		Ticket: t, Extent: t.Geometry().PagesExtent(fl.first, fl.end), Priority: fl.priority, Trace: &fl.origin,
		Replica: fl.replica, OwnerFirst: fl.room != nil && fl.room.further, Untrusted: fl.room == nil,
		ForReader: ctx.Value(forReaderKey{}) != nil,
	}, cacheSink{f.cfg.Tier, f.cfg.Placement.FileOf(t, fl.replica), fl})
	if _, unsettled := errors.AsType[*origin.UnsettledError](err); unsettled {
		return &unkeptError{err}
	}
	return err
}

// stop cancels all flights, and returns when they have ended, or patience is
// over: a request to an under-store that is frozen may not be cancelable. It
// reports whether they have. Their readers, and those that come later, get
// errs.Unavailable.
func (f *fetcher) stop(patience time.Duration) bool {
	f.mu.Lock()
	f.stopped = true
	for _, flights := range f.flights {
		for _, fl := range flights {
			fl.cancel()
		}
	}
	for _, all := range f.loose {
		for _, l := range all {
			l.cancel()
		}
	}
	f.mu.Unlock()
	f.pool.Stop()
	return waitFor(f.pool, patience)
}
