package predict

import (
	"math"
	"time"
)

const (
	// horizon is for how long the files that are ahead should last. On a slow link, more would queue
	// until reads time out and fetch their bytes again.
	horizon = 600 * time.Millisecond
	// minWindow is the window of slow readers, in bytes.
	minWindow = 2 << 20
	// censusPeriod is for how many accesses of others a run counts as active, at least.
	censusPeriod = 256
)

// window measures how many bytes all runs together should be ahead, and how many runs share them.
type window struct {
	consumed float64 // bytes, decaying with a time constant of half the horizon
	at       time.Time

	accesses          int
	current, previous int // runs in this period of the census, and in the one before
}

func (w *window) consume(bytes int64, now time.Time) {
	w.consumed = w.consumed*math.Exp(-2*float64(now.Sub(w.at))/float64(horizon)) + float64(bytes)
	w.at = now
}

func (w *window) size() int64 { return max(2*int64(w.consumed), minWindow) }

// count enters an access of r, and returns the number of active runs.
func (w *window) count(r *run) int64 {
	if w.accesses++; w.accesses%censusPeriod == 0 {
		w.previous, w.current = w.current, 0
	}
	if period := w.accesses/censusPeriod + 1; r.counted != period {
		r.counted = period
		w.current++
	}
	return int64(max(w.current, w.previous))
}
