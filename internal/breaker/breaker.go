// Package breaker is a circuit breaker for one server. After a failure it is open, and callers
// prefer other servers for a pause that doubles with each further failure. Then one request
// probes the server, and the breaker closes when that is answered.
package breaker

import (
	"sync"
	"sync/atomic"
	"time"
)

// The first pause, and the longest.
const (
	MinPause = time.Second
	MaxPause = 10 * time.Second
)

// MaxLost is how many hedged requests a server may lose in a row before it counts as failed.
const MaxLost = 3

// Breaker is closed as its zero value. It is safe for concurrent use, and takes no lock while
// the server answers.
type Breaker struct {
	until atomic.Pointer[time.Time] // nil: closed; a jump of the clock does not move it
	lost  atomic.Int32              // hedged requests lost in a row

	mu      sync.Mutex
	pause   time.Duration // the last one; 0: the server has answered since
	probing bool
}

// IsOpen reports whether other servers are to be asked first.
func (b *Breaker) IsOpen() bool {
	until := b.until.Load()
	return until != nil && time.Now().Before(*until)
}

// Allow reports whether to send a request. After a pause it allows one probe, and another
// after each MinPause in which that has no result.
func (b *Breaker) Allow() bool {
	if b.until.Load() == nil {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.until.Load() == nil:
		return true
	case b.IsOpen():
		return false
	}
	b.probing = true
	b.openFor(MinPause)
	return true
}

// Answered closes the breaker.
func (b *Breaker) Answered() {
	if b.until.Load() == nil && b.lost.Load() == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pause, b.probing = 0, false
	b.until.Store(nil)
	b.lost.Store(0)
}

// Failed opens the breaker. Failures within a pause are ignored: they are those of requests
// that were already in flight.
func (b *Breaker) Failed() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.IsOpen() && !b.probing {
		return
	}
	b.pause, b.probing = min(max(2*b.pause, MinPause), MaxPause), false
	b.openFor(b.pause)
}

func (b *Breaker) openFor(d time.Duration) {
	until := time.Now().Add(d)
	b.until.Store(&until)
}

// LostHedge records that another server answered sooner, though it was asked later. For a
// server that has not answered since its last failure, one such loss is a failure.
func (b *Breaker) LostHedge() {
	if b.lost.Add(1) >= MaxLost || b.until.Load() != nil {
		b.Failed()
	}
}
