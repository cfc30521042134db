package route

import (
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"millrace/block"
)

const (
	// slowShare is the share of the answers that count as slow.
	slowShare = 0.05
	// minHedgeDelay leaves time for the first byte of an under-store after many cache hits:
	// a hedge would fetch the bytes a second time.
	minHedgeDelay = 100 * time.Millisecond
	maxHedgeDelay = 2 * time.Second
	// defaultHedgeDelay holds until there are minSamples answers.
	defaultHedgeDelay = 500 * time.Millisecond
	minSamples        = 32
	// All counts are halved when there are historyLength answers.
	historyLength = 1024
	// There are four buckets to each doubling of the time, from 16 us on.
	historyBuckets = 4 * 24
)

// history is a decaying histogram of a worker's latencies: one for reads of up to a page,
// and one for longer ones. It is safe for concurrent use.
type history struct {
	slow [2]atomic.Int64 // ns; 0: too few answers

	mu     sync.Mutex
	counts [2][historyBuckets]uint16
	total  [2]int
}

func sizeClass(n int) int {
	if int64(n) <= block.PageSize {
		return 0
	}
	return 1
}

// hedgeDelay returns after what time an answer of n bytes is slow for this worker.
func (h *history) hedgeDelay(n int) time.Duration {
	if at := h.slow[sizeClass(n)].Load(); at != 0 {
		return time.Duration(at)
	}
	return defaultHedgeDelay
}

// note enters an answer.
func (h *history) note(n int, took time.Duration) {
	class := sizeClass(n)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.counts[class][bucketOf(took)]++
	h.total[class]++
	if h.total[class] == historyLength {
		h.total[class] = 0
		for i := range h.counts[class] {
			h.counts[class][i] /= 2
			h.total[class] += int(h.counts[class][i])
		}
	}
	if h.total[class]%minSamples == 0 {
		h.slow[class].Store(int64(min(max(h.quantile(class), minHedgeDelay), maxHedgeDelay)))
	}
}

// quantile returns what all but slowShare of the answers took at most. The lock
// is held.
func (h *history) quantile(class int) time.Duration {
	left := int(slowShare * float64(h.total[class]))
	for i := historyBuckets - 1; i > 0; i-- {
		if left -= int(h.counts[class][i]); left < 0 {
			return endOf(i)
		}
	}
	return endOf(0)
}

// historyUnit is the width of the first buckets.
const historyUnit = 4 * time.Microsecond

// bucketOf returns the bucket of d.
func bucketOf(d time.Duration) int {
	units := uint64(max(d, 0) / historyUnit)
	octave := bits.Len64(units) - 1 // of 4 to 7 units: 2
	if octave < 2 {
		return 0
	}
	quarter := int(units>>(octave-2)) & 3
	return min(4*(octave-2)+quarter, historyBuckets-1)
}

// endOf returns the exclusive upper bound of a bucket.
func endOf(i int) time.Duration {
	return time.Duration(uint64(4+i%4+1)<<(i/4)) * historyUnit
}
