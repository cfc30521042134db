package await

import (
	"context"
	"time"
)

// Repeat calls step until ctx ends: again after the pause that it returns, or when its channel
// signals. With a pause of 0 only the signal counts.
func Repeat(ctx context.Context, c Clock, step func() (pause time.Duration, wake <-chan struct{})) {
	for ctx.Err() == nil {
		var later <-chan time.Time
		stop := func() {}
		pause, wake := step()
		if pause > 0 {
			later, stop = c.After(pause)
		}
		select {
		case <-later:
		case <-wake:
		case <-ctx.Done():
		}
		stop()
	}
}
