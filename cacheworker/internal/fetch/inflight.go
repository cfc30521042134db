package fetch

import (
	"context"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/origin"
	"millrace/cacheworker/internal/placement"
	"millrace/internal/tracing"
)

// inFlight is an in-flight fetch of one extent, shared by all who wait for any of it. Its pages
// arrive in ascending order.
type inFlight struct {
	progress // into the tier

	req        origin.Request
	first, end int64 // the pages of req.Extent
	ahead      bool  // it began as read-ahead
	trace      tracing.Origin
	cancel     context.CancelFunc
	space      *Space        // for its pages, if a load has reserved it
	bypass     *bypassBuffer // takes the bytes in place of the tier; nil for most
	behind     *writeBehind  // takes them before the tier, for an optional replica
	role       placement.Role
}

func newInFlight(t *block.Ticket, e block.Extent, p admit.Priority) *inFlight {
	fl := &inFlight{ahead: p == admit.ReadAhead}
	fl.req = origin.Request{Ticket: t, Extent: e, Priority: admit.NewSharedPriority(p), Trace: &fl.trace}
	fl.first, fl.end = t.Geometry().PageRange(e)
	return fl
}

// join notes one more caller: it raises the priority and, unless the caller only reads ahead,
// makes the fetch a source of the read that ctx traces.
func (fl *inFlight) join(ctx context.Context, p admit.Priority) {
	fl.req.Priority.Raise(p)
	if p != admit.ReadAhead {
		tracing.From(ctx).Join(&fl.trace)
	}
}

// waitCached returns when the first of the pages is in the tier.
func (fl *inFlight) waitCached(ctx context.Context, want Pages) error {
	if err := fl.wait(ctx, want.First); err != nil {
		return err
	}
	if !want.Handle.Has(want.First) {
		return ErrVanished
	}
	return nil
}
