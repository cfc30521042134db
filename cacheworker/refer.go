package cacheworker

import (
	"context"

	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/fetch"
	"millrace/cacheworker/internal/origin"
)

// Refer implements blockio.Referrer.
func (w *Worker) Refer(ctx context.Context, t *block.Ticket, asker block.WorkerID, req blockio.ReferRequest) ([]blockio.Referral, error) {
	if err := w.checkTicket(ctx, t); err != nil {
		return nil, err
	}
	if asker == "" || t.Unsettled || w.owners.Owner(t, req.Extent.Offset) != w.ID() {
		return []blockio.Referral{{Extent: req.Extent, Worker: w.ID()}}, nil // the read will tell what is here
	}
	referrals := w.referrals.Refer(t, asker, req)
	for _, to := range referrals {
		if req.ReadThrough && to.Depth == 0 && !w.needsLayout(ctx, t, to.Extent) { // the asker follows its referrals in turn, and others may wait for it
			w.prefetch(ctx, fetch.Pages{Ticket: t, Priority: priorityOf(req.Priority)}, to.Extent)
		}
	}
	return referrals, nil
}

// passOn waits for pages that this worker is fetching anyway, for a worker that was referred here. It returns
// as reader.await does. Pages that go out before they are written have no checksum in the tier yet.
func (r *reader) passOn(ctx context.Context, want fetch.Pages, e block.Extent) (sent int64, err error) {
	to := r.to
	return r.w.fetcher.Follow(ctx, want, e, origin.SinkFunc(func(off int64, data []byte) error {
		to.PageCRC(off/block.PageSize, block.Checksum(data))
		return to.Write(data)
	}))
}
