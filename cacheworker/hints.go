package cacheworker

import (
	"context"

	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/fetch"
	"millrace/cacheworker/internal/placement"
	"millrace/tier"
)

// Hints wait while read-ahead has maxBacklog unfinished fetches, or these would fill one part in
// backlogShare of the cache.
const maxBacklog, backlogShare = 512, 4

// Prefetch implements blockio.Prefetcher.
func (w *Worker) Prefetch(ctx context.Context, t *block.Ticket, o blockio.PrefetchOptions) error {
	if err := w.checkTicket(ctx, t); err != nil {
		return err
	}
	switch {
	case o.WasRead:
		w.counters.declined.Add(1)
		w.tier.NoteRead(w.owners.FileOf(t, placement.Optional))
		return nil
	case o.Priority == blockio.PriorityRead:
		return w.fetchAndWait(ctx, t, block.Extent{Offset: o.Offset, Length: o.Length}.Intersect(t.Geometry().Whole()))
	case !w.mayFetchAhead(t, o.Priority):
		return nil
	}
	size, _ := w.cacheSpace()
	if err := w.fetcher.Backlog.WaitBelow(ctx, maxBacklog, max(size/backlogShare, 1)); err != nil {
		return err
	}
	geo := t.Geometry()
	e := block.Extent{Offset: o.Offset, Length: min(o.Length, size/aheadShare)}.Intersect(geo.Whole())
	if w.owners.Spreads(t) && !e.IsEmpty() { // the other blocks have other owners
		e = e.Intersect(geo.Block(geo.BlockOf(e.Offset)))
	}
	if e.IsEmpty() || w.needsLayout(ctx, t, e) {
		return nil
	}
	if n := w.prefetch(ctx, fetch.Pages{Ticket: t, Priority: admit.ReadAhead}, e); n > 0 {
		w.ahead.Prefetched(t.FileID, n)
	}
	return nil
}

// fetchAndWait reads e for nobody, so that it is cached afterwards.
func (w *Worker) fetchAndWait(ctx context.Context, t *block.Ticket, e block.Extent) error {
	if e.IsEmpty() || t.Unsettled || w.tier.Admits(tier.FileOf(t), "") != nil || w.tier.Has(t.FileID, e) {
		return nil
	}
	f := w.open(t)
	defer f.Close()
	return f.Read(ctx, blockio.ReadRequest{Extent: e, Priority: blockio.PriorityRead}, discard{})
}

// discard is the blockio.Responder of such a read.
type discard struct{}

func (discard) Write([]byte) error                               { return nil }
func (discard) SendFile(blockio.FileSection, int64, int64) error { return nil }
func (discard) PageCRC(int64, uint32)                            {}

// mayFetchAhead reports whether a hint is followed. At the lowest priority it needs free space.
func (w *Worker) mayFetchAhead(t *block.Ticket, p blockio.Priority) bool {
	if t.Unsettled || !w.mounts.ReadsAhead(t.MountID) || w.tier.Admits(tier.FileOf(t), "") != nil {
		return false
	}
	return p != blockio.PriorityRepair || w.spareSpace() > 0
}

// spareSpace returns how many bytes may be fetched on a guess, for which nothing is evicted.
func (w *Worker) spareSpace() int64 {
	size, free := w.cacheSpace()
	return free - size/aheadShare - w.fetcher.Backlog.Bytes()
}

// cacheSpace sums up all cache directories, in bytes.
func (w *Worker) cacheSpace() (size, free int64) {
	for _, d := range w.tier.Status() {
		size, free = size+d.Limit, free+d.Limit-d.Used
	}
	return size, free
}
