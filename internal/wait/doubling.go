package wait

import (
	"time"

	"github.com/cenkalti/backoff/v5"
)

// Doubling returns an exponential backoff: NextBackOff yields first, then twice as much each
// time, up to most. spread, from 0 to 1, is the jitter, which keeps many callers from retrying
// at once. Call Reset after a success.
func Doubling(first, most time.Duration, spread float64) backoff.ExponentialBackOff {
	return backoff.ExponentialBackOff{InitialInterval: first, MaxInterval: most, Multiplier: 2, RandomizationFactor: spread}
}
