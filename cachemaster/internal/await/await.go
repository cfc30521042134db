// Package await has what the parts of a master wait with: a clock that tests replace, and
// signals between goroutines.
package await

import (
	"context"
	"errors"
	"sync"
	"time"

	"millrace/internal/errs"
)

// Clock tells the time, and waits by it.
type Clock interface {
	Now() time.Time
	// After returns a channel that gets the time once d has passed. stop frees
	// what waits, and may be called at any time.
	After(d time.Duration) (passed <-chan time.Time, stop func())
}

// SystemClock is the machine's clock.
type SystemClock struct{}

// Now implements Clock.
func (SystemClock) Now() time.Time { return time.Now() }

// After implements Clock.
func (SystemClock) After(d time.Duration) (passed <-chan time.Time, stop func()) {
	t := time.NewTimer(d)
	return t.C, func() { t.Stop() }
}

// Sleep waits for d, or for the end of ctx.
func Sleep(ctx context.Context, c Clock, d time.Duration) error {
	passed, stop := c.After(d)
	defer stop()
	select {
	case <-passed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Poke signals on a channel of capacity one, unless a signal is pending.
func Poke(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// ErrStopping is why a master that stops refuses work.
var ErrStopping = errors.New("this master is stopping")

// Broadcast tells any number of waiters that something changed.
type Broadcast struct {
	mu sync.Mutex
	ch chan struct{}
}

// NewBroadcast returns a Broadcast without waiters.
func NewBroadcast() *Broadcast { return &Broadcast{ch: make(chan struct{})} }

// Next returns a channel that is closed at the next change. Take it before reading what
// may change.
func (b *Broadcast) Next() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.ch
}

// Notify wakes all current waiters.
func (b *Broadcast) Notify() {
	b.mu.Lock()
	defer b.mu.Unlock()
	close(b.ch)
	b.ch = make(chan struct{})
}

// Receive waits for ch. It fails when ctx ends or the master stops first.
func Receive[T any](ctx context.Context, stopping <-chan struct{}, ch <-chan T) error {
	select {
	case <-ch:
		return nil
	case <-stopping:
		return errs.E(errs.Unavailable, "watch", "", ErrStopping)
	case <-ctx.Done():
		return ctx.Err()
	}
}
