package referral

import (
	"math/bits"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/block"
	"millrace/blockio"
)

const (
	// Failed is the lag of a source that did not deliver.
	Failed = time.Minute
	// lagTTL is how long a lag is reported, and how long a report counts.
	lagTTL = 10 * time.Second
	// A lag of lagUnit counts as one hop, and each doubling as one more, up to maxPenalty. That also bounds
	// how much deeper lags can make a tree.
	lagUnit    = 16 * time.Millisecond
	maxPenalty = 8
	// maxLags bounds the workers whose lag is remembered.
	maxLags = 1024
)

// peak is the greatest lag of the last lagTTL.
type peak struct {
	lag blockio.Lag
	at  time.Time
}

func (p peak) get() blockio.Lag {
	if time.Since(p.at) >= lagTTL {
		return blockio.Lag{}
	}
	return p.lag
}

func (p peak) with(l blockio.Lag) peak {
	if l.Took < p.get().Took {
		return p
	}
	return peak{l, time.Now()}
}

// Slowest remembers the slowest of a worker's recent sources. It is safe for concurrent use, and the zero
// value is ready.
type Slowest struct {
	mu   sync.Mutex
	peak peak
}

// Note enters a read.
func (s *Slowest) Note(l blockio.Lag) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.peak = s.peak.with(l)
}

// Get returns what to report to owners.
func (s *Slowest) Get() blockio.Lag {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.peak.get()
}

// lags are the reports that an owner has received.
type lags struct {
	peaks *simplelru.LRU[block.WorkerID, peak]
}

func newLags() lags {
	peaks, _ := simplelru.NewLRU[block.WorkerID, peak](maxLags, nil) // fails only for a size below one
	return lags{peaks}
}

func (l lags) note(report blockio.Lag) {
	if report.Took >= lagUnit {
		p, _ := l.peaks.Peek(report.Worker)
		l.peaks.Add(report.Worker, p.with(report))
	}
}

// penalty returns a worker's lag in hops.
func (l lags) penalty(id block.WorkerID) int {
	p, ok := l.peaks.Peek(id)
	if !ok {
		return 0
	}
	return min(bits.Len64(uint64(p.get().Took/lagUnit)), maxPenalty)
}
