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
