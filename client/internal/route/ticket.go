package route

import (
	"context"
	"errors"
	"time"

	"millrace/block"
	"millrace/internal/access"
	"millrace/internal/errs"
)

const (
	// renewBefore is how long before its expiry a ticket is renewed, and renewEvery how
	// often that is tried.
	renewBefore = 30 * time.Minute
	renewEvery  = 30 * time.Second
)

// Ticket returns the newest ticket of the version.
func (f *Reader) Ticket() *block.Ticket { return f.ticket.Load() }

// Expired is stricter than Ticket.ExpiredAt: it goes by this host's clock, without the
// skew that workers allow.
func Expired(t *block.Ticket, now time.Time) bool {
	return !t.Expiry.IsZero() && !now.Before(t.Expiry)
}

// renewalDue reports whether a ticket is close to its expiry.
func renewalDue(t *block.Ticket, now time.Time) bool {
	return !t.Expiry.IsZero() && !now.Before(t.Expiry.Add(-renewBefore))
}

// ticketRefused reports whether a worker may have refused the ticket as expired by its own
// clock. A refusal by the under-store looks the same.
func ticketRefused(err error, t *block.Ticket) bool {
	return errs.KindOf(err) == errs.Permission && !t.Expiry.IsZero() && !Retryable(err)
}

// validTicket returns the ticket to read with, and renews it when that is due.
func (f *Reader) validTicket(ctx context.Context) (*block.Ticket, error) {
	t, now := f.ticket.Load(), time.Now()
	if !renewalDue(t, now) {
		return t, nil
	}
	if !Expired(t, now) {
		f.renewLater()
		return t, nil
	}
	if f.replaced.Load() {
		return nil, errs.E(errs.Stale, "", "", errors.New("the ticket has expired, and the path has another version"))
	}
	err := f.renew(ctx)
	t = f.ticket.Load()
	// Workers accept a ticket for a while after its expiry.
	if err != nil && (t.ExpiredAt(now) || errs.KindOf(err) == errs.Stale) {
		return nil, errs.Wrap(err, "renew the ticket", "")
	}
	return t, nil
}

// renewRefused returns a ticket that is good for longer than one that a worker
// refused; nil if there is none, so that the refusal stands.
func (f *Reader) renewRefused(ctx context.Context, t *block.Ticket) *block.Ticket {
	now := f.ticket.Load()
	if now == t {
		if f.replaced.Load() || f.renew(ctx) != nil {
			return nil // the worker's refusal says more
		}
		now = f.ticket.Load()
	}
	if !now.Expiry.IsZero() && !now.Expiry.After(t.Expiry) {
		return nil
	}
	return now
}

// renewLater starts a renewal in the background, unless one was tried recently.
func (f *Reader) renewLater() {
	now, last := f.router.clock.now(), f.renewed.Load()
	if f.replaced.Load() || now-last < int64(renewEvery) || !f.renewed.CompareAndSwap(last, now) {
		return
	}
	f.router.deps.Background(func(ctx context.Context) {
		// A failure is tried again later; the ticket is still valid.
		_ = f.renew(ctx)
	})
}

// renew gets a new ticket for the same version. If the path has another one,
// it is errs.Stale.
func (f *Reader) renew(ctx context.Context) error {
	v, err := f.router.deps.Stat(ctx, f.path)
	switch {
	case errs.KindOf(err) == errs.NotFound, err == nil && v.ID != f.id:
		f.replaced.Store(true)
		return errs.E(errs.Stale, "", "", nil)
	case err != nil:
		return err
	case v.Ticket == nil:
		return access.ErrUnreadable
	}
	f.ticket.Store(v.Ticket)
	return nil
}
