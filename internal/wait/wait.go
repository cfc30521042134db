// Package wait has sleeps that a context can cancel, and exponential backoff.
package wait

import (
	"context"
	"time"
)

// For returns nil when d has passed, or ctx's error when ctx ends first.
func For(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// While returns a context that ends when holds is false. That is asked after each interval, so
// a quick call costs no goroutine. stop ends the context, and waits for holds.
func While(ctx context.Context, interval time.Duration, holds func() bool) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	timer := time.AfterFunc(interval, func() {
		defer close(done)
		defer cancel()
		for holds() {
			if For(ctx, interval) != nil {
				return
			}
		}
	})
	return ctx, func() {
		if cancel(); !timer.Stop() {
			<-done
		}
	}
}
