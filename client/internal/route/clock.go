package route

import "time"

// clock is a monotonic clock whose readings fit into an atomic. It starts at one hour, so
// that 0 means long ago.
type clock struct{ zero time.Time }

func newClock() clock { return clock{time.Now().Add(-time.Hour)} }

// now is in nanoseconds.
func (c clock) now() int64 { return int64(time.Since(c.zero)) }
