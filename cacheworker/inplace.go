package cacheworker

import (
	"context"
	"errors"
	"os"

	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/fetch"
	"millrace/cacheworker/internal/placement"
	"millrace/cacheworker/internal/readahead"
	"millrace/internal/errs"
	"millrace/tier"
)

// PartialDescriptor implements blockio.InPlace: the file's backing file as it
// is now, for a client that reads in it what Place tells.
func (f *openFile) PartialDescriptor(context.Context) (fd *os.File, base, length int64, mark uint64, err error) {
	if err := f.mayHandOut(); err != nil {
		return nil, 0, 0, 0, errs.Wrap(err, "hand out", f.t.Path)
	}
	h, err := f.w.tier.Acquire(tier.FileOf(f.t), block.Extent{})
	if err != nil {
		return nil, 0, 0, 0, err
	}
	defer h.Release()
	if fd, base, length, mark, err = h.HandOutFilling(); err == nil {
		f.w.counters.handedOut.Add(1)
	}
	return fd, base, length, mark, err
}

// Place implements blockio.InPlace. What cannot be kept, lies in another file
// than the client has, or is a replica, is left to Read.
func (f *openFile) Place(ctx context.Context, req blockio.ReadRequest, mark uint64) (bool, error) {
	e, geo, u := req.Extent, f.t.Geometry(), priorityOf(req.Priority)
	if f.mayHandOut() != nil || e.Length > pieceSize || e.Intersect(geo.Whole()) != e || f.w.owners.RoleOf(f.t, req) != placement.Owned {
		return false, nil
	}
	h, err := f.w.tier.Acquire(tier.FileOf(f.t), e)
	if err != nil {
		return false, err
	}
	defer h.Release()
	first, end := geo.PageRange(e)
	missing := pagesIn(h.Missing())
	found := readahead.Hit
	if missing > 0 {
		if req.CachedOnly {
			return false, errs.NotCached
		} else if f.w.needsLayout(ctx, f.t, e) {
			return false, nil
		}
		if found, err = f.w.demand(ctx, fetch.Pages{Ticket: f.t, Handle: h, First: first, End: end, Priority: u}); err != nil {
			return false, err
		}
	}
	f.readAhead(ctx, req, e, found)
	// The last page first: a fetch brings those before it, and wakes nobody
	// for them.
	for page := end - 1; page >= first; page-- {
		if h.Has(page) {
			continue
		}
		if err := f.w.fetcher.Ensure(ctx, fetch.Pages{Ticket: f.t, Handle: h, First: page, End: end, Priority: u}); err != nil {
			if _, bypass := errors.AsType[*fetch.BypassError](err); bypass || errors.Is(err, fetch.ErrVanished) {
				return false, nil
			}
			return false, err
		}
	}
	if !h.LiesIn(mark, e.Offset, e.Length) {
		return false, nil
	}
	f.placed(req, end-first-missing, missing)
	return true, nil
}

// PlaceNow implements blockio.InPlace.
func (f *openFile) PlaceNow(ctx context.Context, req blockio.ReadRequest, mark uint64) bool {
	if f.mayHandOut() != nil {
		return false
	}
	e := req.Extent
	h, err := f.w.tier.Acquire(f.w.owners.FileOf(f.t, f.w.owners.RoleOf(f.t, req)), e)
	if err != nil {
		return false // Read will meet it again
	}
	defer h.Release()
	if !h.LiesInNow(mark, e.Offset, e.Length) {
		return false
	}
	first, end := f.t.Geometry().PageRange(e)
	f.placed(req, end-first, 0)
	f.readAhead(ctx, req, e, readahead.Hit)
	return true
}

// placed counts a read whose bytes were not sent.
func (f *openFile) placed(req blockio.ReadRequest, hits, misses int64) {
	f.served(req, req.Extent)
	f.w.counters.bytesPlaced.Add(req.Extent.Length)
	if !req.CachedOnly {
		f.w.counters.pageHits.Add(hits)
		f.w.counters.pageMisses.Add(misses)
	}
}
