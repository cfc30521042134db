package fetch

import (
	"context"
	"sync"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/origin"
	"millrace/internal/tracing"
)

// inFlight is an in-flight fetch of one extent, shared by all who wait for any of it. Its pages
// arrive in ascending order.
type inFlight struct {
	req        origin.Request
	first, end int64 // the pages of req.Extent
	ahead      bool  // it began as read-ahead
	trace      tracing.Origin
	cancel     context.CancelFunc
	space      *Space        // for its pages, if a load has reserved it
	bypass     *bypassBuffer // takes the bytes in place of the tier; nil for most

	mu      sync.Mutex
	next    int64 // the pages before it are in the tier
	ended   bool
	err     error         // why it ended early
	changed chan struct{} // closed when wanted arrives or the fetch ends; nil while nobody waits
	wanted  int64         // the first page that is waited for
}

func newInFlight(t *block.Ticket, e block.Extent, p admit.Priority) *inFlight {
	fl := &inFlight{ahead: p == admit.ReadAhead}
	fl.req = origin.Request{Ticket: t, Extent: e, Priority: admit.NewSharedPriority(p), Trace: &fl.trace}
	fl.first, fl.end = t.Geometry().PageRange(e)
	fl.next = fl.first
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

// publish says that all pages before next are in the tier.
func (fl *inFlight) publish(next int64) {
	fl.mu.Lock()
	defer fl.mu.Unlock()
	fl.next = next
	if next > fl.wanted {
		fl.wake()
	}
}

// finish ends the fetch.
func (fl *inFlight) finish(err error) {
	fl.mu.Lock()
	defer fl.mu.Unlock()
	fl.ended, fl.err = true, err
	fl.wake()
}

// wake wakes all waiters. mu is held.
func (fl *inFlight) wake() {
	if fl.changed != nil {
		close(fl.changed)
		fl.changed = nil
	}
}

// wait returns when the page has arrived or the fetch has ended, with its error in that
// case, or with ctx's.
func (fl *inFlight) wait(ctx context.Context, page int64) error {
	for {
		fl.mu.Lock()
		if page < fl.next || fl.ended {
			arrived, err := page < fl.next, fl.err
			fl.mu.Unlock()
			if arrived {
				return nil
			}
			return err
		}
		if fl.changed == nil {
			fl.changed, fl.wanted = make(chan struct{}), page
		}
		fl.wanted = min(fl.wanted, page)
		changed := fl.changed
		fl.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
