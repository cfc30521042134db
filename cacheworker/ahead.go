package cacheworker

import (
	"cmp"
	"context"

	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/fetch"
	"millrace/cacheworker/internal/placement"
	"millrace/cacheworker/internal/readahead"
	"millrace/tier"
)

// aheadShare is the part of the smallest cache directory that read-ahead may take: what is
// fetched ahead must not be evicted before its reader comes.
const aheadShare = 8

// readAhead tells of a read of e, and starts to fetch what the reader will want next. Of a
// file that is spread over the workers, each one fetches its own blocks, unless it makes a copy of all.
func (f *openFile) readAhead(ctx context.Context, req blockio.ReadRequest, e block.Extent, found readahead.Outcome) {
	if forWorker(req) || f.t.Unsettled {
		return
	}
	var from readahead.Source = f
	copies := req.Optional && f.admitsReplica(req)
	if copies {
		from = allBlocks{f}
	}
	plan := f.readers.Note(e, found, from)
	if plan.IsEmpty() || f.w.tier.Admits(tier.FileOf(f.t), "") != nil || plan.Fill && f.w.spareSpace() < plan.Length {
		return
	}
	want := fetch.Pages{Ticket: f.t, Priority: admit.ReadAhead, RequestSize: plan.RequestSize, Role: f.w.owners.RoleOf(f.t, req)}
	declined := want.Role == placement.Optional && !copies
	if !f.w.owners.Spreads(f.t) {
		if !declined {
			f.readers.Fetching(plan, f.w.prefetch(ctx, want, plan.Extent))
		}
		return
	}
	geo := f.t.Geometry()
	for i := geo.BlockOf(plan.Offset); i <= geo.BlockOf(plan.End()-1); i++ {
		part, want := geo.Block(i).Intersect(plan.Extent), want
		switch {
		case i == geo.BlockOf(e.Offset) && !declined:
		case f.w.owners.Owner(f.t, part.Offset) == f.w.ID():
			want.Role = placement.Owned
		case copies:
			want.Role = placement.Optional
		default:
			continue
		}
		f.readers.Fetching(plan, f.w.prefetch(ctx, want, part))
	}
}

// allBlocks is the readahead.Source of a file of which the worker makes a copy.
type allBlocks struct{ *openFile }

// Window implements readahead.Source.
func (a allBlocks) Window() (requests int, owned float64) {
	if requests, _ = a.openFile.Window(); requests == 0 || a.w.fetcher.DiskLags() {
		return 0, 1
	}
	return max(requests, a.w.peers.Window().Size()), 1
}

// NextOwned implements readahead.Source.
func (allBlocks) NextOwned(off int64) int64 { return off }

// demand starts to fetch the missing pages of a read, all at once.
func (w *Worker) demand(ctx context.Context, want fetch.Pages) (readahead.Outcome, error) {
	started, err := w.fetcher.Start(ctx, want)
	if started > 0 {
		return readahead.Miss, err
	}
	return readahead.InFlight, err
}

// Window implements readahead.Source.
func (f *openFile) Window() (requests int, owned float64) {
	if !f.w.mounts.ReadsAhead(f.t.MountID) {
		return 0, 1
	}
	requests = f.w.mounts.Window(f.t.MountID).Size()
	if f.w.owners.Spreads(f.t) {
		return requests, cmp.Or(f.w.owners.Share(), 1)
	}
	if owner := f.w.owners.Owner(f.t, 0); owner != "" && owner != f.w.ID() { // which fills a replica
		requests = max(requests, f.w.peers.Window().Size())
	}
	return requests, 1
}

// NextOwned implements readahead.Source.
func (f *openFile) NextOwned(off int64) int64 { return f.w.owners.NextOwned(f.t, off) }

// Has implements readahead.Source.
func (f *openFile) Has(e block.Extent) bool { return f.w.tier.Has(f.t.FileID, e) }

// prefetch starts to fetch what is missing of e as want says, and returns how many bytes that
// is. What cannot be started is left to the reads that come for it.
func (w *Worker) prefetch(ctx context.Context, want fetch.Pages, e block.Extent) (started int64) {
	if e.IsEmpty() || !w.layouts.IsOrdinary(want.Ticket) {
		return 0
	}
	h, err := w.tier.Acquire(w.owners.FileOf(want.Ticket, want.Role), e)
	if err == nil {
		defer h.Release()
		want.Handle = h
		want.First, want.End = want.Ticket.Geometry().PageRange(e)
		started, err = w.fetcher.Start(ctx, want)
	}
	if err != nil {
		w.log.Debug("reading ahead", "path", want.Ticket.Path, "err", err)
	}
	return started
}
