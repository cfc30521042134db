package harness

import (
	"context"
	"sync/atomic"
	"time"

	"millrace/internal/wait"
)

const (
	hurryFor  = 2 * time.Second // more than longestPause, so a polled condition can keep it up
	idlePause = 200 * time.Millisecond
)

// Pace throttles a test's background readers and writers while the test waits for something else,
// such as an election or a lease. Unthrottled, they would take every processor for as long as that
// lasts. The zero value is ready, and it is safe for concurrent use.
type Pace struct{ until atomic.Pointer[time.Time] }

// Hurry lifts the throttle for a moment. A test calls it while it waits for their progress, so that
// the fault which it causes next meets them at full speed.
func (p *Pace) Hurry() { p.until.Store(new(time.Now().Add(hurryFor))) }

// Step is called between two operations.
func (p *Pace) Step(ctx context.Context) {
	if until := p.until.Load(); until == nil || time.Now().After(*until) {
		_ = wait.For(ctx, idlePause) // the caller's loop sees the end
	}
}
