package objstore

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

// Bounds of retries. A reader waits for all of them, so a connection that broke is worth little
// waiting, and a server that asks for fewer requests more.
const (
	MaxAttempts   = 5
	MaxBackoff    = 5 * time.Second
	MaxRetryAfter = 20 * time.Second // the most of what a server may ask for
	FailedWait    = 100 * time.Millisecond
	ThrottleWait  = 500 * time.Millisecond
)

// Failure is that of an attempt after which another may go better.
type Failure struct {
	Err        error
	TurnedDown bool // the server has said that it did nothing, or was not reached
	Throttled  bool
	RetryAfter time.Duration
}

func (f *Failure) Error() string { return f.Err.Error() }
func (f *Failure) Unwrap() error { return f.Err }

// Backoff returns how long to wait after so many failed attempts: twice as long each time, half of
// it random, and as long as the server asks for.
func Backoff(attempt int, err error) (time.Duration, error) {
	f, ok := errors.AsType[*Failure](err)
	if !ok {
		f = &Failure{}
	}
	pause := FailedWait
	if f.Throttled {
		pause = ThrottleWait
	}
	for range attempt {
		pause = min(pause*2, MaxBackoff)
	}
	half := pause / 2
	return max(half+rand.N(half), min(f.RetryAfter, MaxRetryAfter)), nil
}

// Repeat makes attempts of a request, for as long as they end with a *Failure or with ErrNoResult.
// An SDK's retries would not do for a change: a failed attempt may have had its effect, and its
// repetition then fails the condition. From the first such attempt on, took is asked whether the
// effect is there, unless it is nil.
func (c *Config) Repeat(ctx context.Context, attempt func() error, took func() (bool, error)) error {
	failed, unanswered := false, false
	for n := 1; ; n++ {
		err := attempt()
		if err == nil {
			return nil
		}
		f, again := c.failureOf(err)
		if again {
			err, failed, unanswered = f.Err, true, unanswered || !f.TurnedDown
		}
		last := !again || n == MaxAttempts
		if took != nil && failed && (last || !f.Throttled) {
			done, unknown := took()
			switch {
			case done:
				return nil
			case !unanswered:
			case unknown != nil:
				return backend.Unconfirmed(unknown)
			case IsConflict(err):
				return ufs.ErrOvertaken
			case last:
				return backend.Unconfirmed(err)
			}
		}
		if last {
			return err
		}
		pause, err := c.Pause(n, f)
		if err != nil {
			return err
		}
		if err := wait.For(ctx, pause); err != nil {
			return err
		}
	}
}

func (c *Config) failureOf(err error) (*Failure, bool) {
	if err == ErrNoResult { //nolint:errorlint // one that is wrapped has had its attempts
		return &Failure{Err: errs.Errorf(errs.Unavailable, "endpoint %s: %w", c.Endpoint, err).
			WithHint("is the server healthy, and does a proxy in front of it cut long answers off?")}, true
	}
	return errors.AsType[*Failure](err)
}

// IsConflict reports whether an object is not the version that a request was meant for.
func IsConflict(err error) bool { return errors.Is(err, errs.Stale) || errors.Is(err, errs.NotFound) }

// UploadLost returns ufs.ErrUploadLost with its cause.
func UploadLost(cause error) error {
	return errs.E(errs.Unavailable, "", "", fmt.Errorf("%w: %w", ufs.ErrUploadLost, cause))
}
