// Package retry spaces out the attempts of the SDK: exponential backoff with jitter.
package retry

import (
	"cmp"
	"context"
	"time"

	"github.com/cenkalti/backoff/v5"

	"millrace/internal/errs"
	"millrace/internal/outage"
	"millrace/internal/wait"
)

const (
	firstPause = 20 * time.Millisecond
	maxPause   = time.Second
)

// Backoff waits between attempts, longer each time. The zero value is ready for use.
type Backoff struct {
	// Max is the longest pause; 0 stands for a second.
	Max time.Duration

	pauses *backoff.ExponentialBackOff // nil before the first wait
}

// Wait waits for the next pause to pass, or until wake is closed or has a value. It
// reports false if ctx has ended.
func (b *Backoff) Wait(ctx context.Context, wake <-chan struct{}) bool {
	if b.pauses == nil {
		b.pauses = new(wait.Doubling(firstPause, cmp.Or(b.Max, maxPause), 0.5))
	}
	timer := time.NewTimer(b.pauses.NextBackOff())
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-wake:
	case <-ctx.Done():
		return false
	}
	return ctx.Err() == nil
}

// Reset starts over with the shortest pause.
func (b *Backoff) Reset() { b.pauses = nil }

// WhileHard repeats a read of a path for as long as outage.Waits says.
func WhileHard(ctx context.Context, path string, read func() error) error {
	for b := (Backoff{}); ; {
		if err := read(); !outage.Waits(ctx, errs.Wrap(err, "read", path)) || !b.Wait(ctx, nil) {
			return err
		}
	}
}
