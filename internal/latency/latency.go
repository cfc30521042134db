// Package latency counts durations in buckets, so that the counts of several processes and
// periods can be added up, and percentiles be taken of the sum.
//
// Invariant: the bounds of the buckets never change, since workers send the counts to masters
// of other versions. Bucket i ends at 8 µs × √2^i, and the last one has all that is longer.
package latency

import (
	"math"
	"sync/atomic"
	"time"
)

// Buckets reach up to 95 s.
const Buckets = 48

const first = 8 * time.Microsecond

// Recorder counts durations. It is safe for concurrent use, and takes no lock.
type Recorder struct{ counts [Buckets]atomic.Int64 }

// Observe counts one duration.
func (r *Recorder) Observe(d time.Duration) {
	i := math.Ceil(2 * math.Log2(float64(max(d, first))/float64(first)))
	r.counts[min(int(i), Buckets-1)].Add(1)
}

// Counts returns the count of each bucket, without the zeros at the end.
func (r *Recorder) Counts() []int64 {
	counts, used := make([]int64, Buckets), 0
	for i := range counts {
		if counts[i] = r.counts[i].Load(); counts[i] > 0 {
			used = i + 1
		}
	}
	return counts[:used]
}

// Histogram has the count of each bucket.
type Histogram [Buckets]int64

// Count returns how many durations were counted.
func (h *Histogram) Count() (n int64) {
	for _, c := range h {
		n += c
	}
	return n
}

// Quantile estimates the duration that the share q of all did not exceed, by interpolation
// within its bucket. It is 0 if nothing was counted.
func (h *Histogram) Quantile(q float64) time.Duration {
	rank := q * float64(h.Count())
	for i, c := range h {
		if c > 0 && rank <= float64(c) {
			return time.Duration(float64(first) * math.Exp2((float64(i-1)+rank/float64(c))/2))
		}
		rank -= float64(c)
	}
	return 0
}
