package admit

import (
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"millrace/block"
)

const (
	// minWindow is the smallest window, unless the origin throttles.
	minWindow = 4
	// minBackground is how many requests read-ahead and loads may each have in flight before
	// anything is known, and whatever is measured, unless the origin throttles.
	minBackground = 16
	// windowGain is the ratio of the window to the requests that are needed.
	windowGain = 2
	// minRound is the fewest requests of a round, and smoothing how many are averaged.
	minRound, smoothing = 8, 16
)

// Window estimates how many concurrent requests to one origin are useful, as TCP's congestion
// window does for packets. It is safe for concurrent use, and the zero value is ready.
//
// A request's base time is the lowest average that requests of its size have taken. If n
// concurrent requests take k times their base time, n/k would carry the same traffic, and the
// others only queue: on the link, in the server, for max_bandwidth or for the disk. After each
// round of about one window of requests, the window becomes twice n/k. So it doubles while more
// requests bring more bytes, and settles at twice the bandwidth-delay product.
//
// An origin that throttles halves a ceiling on the window once in a round. The ceiling then
// grows by an eighth in each round.
type Window struct {
	size, ceiling atomic.Int64 // 0 at first, which for the ceiling is none

	mu      sync.Mutex
	classes [12]sizeClass // of up to 1, 2, 4... pages
	round   round
}

// sizeClass has the durations of requests of about one size.
type sizeClass struct {
	samples       int // up to smoothing
	average, base time.Duration
}

// round sums up the requests that have ended since the window was last set.
type round struct {
	requests, peak int
	took, base     time.Duration
	throttled      bool
}

// Size returns the window, in requests.
func (w *Window) Size() int { return w.capped(max(int(w.size.Load()), minWindow)) }

// Background returns how many requests that no reader waits for may be in flight.
func (w *Window) Background() int { return w.capped(max(int(w.size.Load()), minBackground)) }

func (w *Window) capped(n int) int {
	if ceiling := int(w.ceiling.Load()); ceiling > 0 {
		return min(n, ceiling)
	}
	return n
}

// Throttled says that the origin has asked for fewer requests.
func (w *Window) Throttled() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.round.throttled {
		w.round = round{throttled: true}
		w.ceiling.Store(int64(max(w.Background()/2, 1)))
	}
}

// observe enters a request for n bytes that succeeded, and began as one of inFlight.
func (w *Window) observe(n int64, took time.Duration, inFlight int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := &w.classes[min(bits.Len64(uint64(max(n-1, 0)/block.PageSize)), len(w.classes)-1)]
	c.add(took)
	r := &w.round
	r.requests, r.peak, r.took, r.base = r.requests+1, max(r.peak, inFlight), r.took+took, r.base+c.base
	if r.requests >= max(w.Size(), minRound) {
		w.endRound()
	}
}

func (c *sizeClass) add(took time.Duration) {
	c.samples = min(c.samples+1, smoothing)
	c.average += (took - c.average) / time.Duration(c.samples)
	if c.average < c.base || c.samples < smoothing { // the lowest of a few may be luck
		c.base = c.average
	}
}

// endRound sets the window. The lock is held.
func (w *Window) endRound() {
	r := w.round
	w.round = round{}
	size := windowGain * r.peak
	if r.took > r.base {
		size = int(float64(size) * float64(r.base) / float64(r.took))
	}
	before := int(w.size.Swap(int64(size)))
	// With so few requests, it is the origin that has become slower than the base times say.
	if r.peak <= minWindow || r.peak <= minBackground && max(size, before) < r.peak*3/4 {
		for i := range w.classes {
			w.classes[i].base = w.classes[i].average
		}
	}
	switch ceiling := w.ceiling.Load(); {
	case ceiling == 0 || r.throttled:
	case ceiling > windowGain*int64(max(size, minBackground)):
		w.ceiling.Store(0)
	default:
		w.ceiling.Store(ceiling + max(ceiling/8, 1))
	}
}
