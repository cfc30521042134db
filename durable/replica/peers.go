package replica

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"millrace/internal/errs"
)

const (
	// avoidFor is for how long a worker that has failed is chosen last.
	avoidFor = 30 * time.Second
	// retryPause paces allocations while they are refused, or their secondaries keep failing.
	retryPause = 250 * time.Millisecond
)

var errSilent error = errs.E(errs.Unavailable, "", "", errors.New("the masters do not hear of it"))

// peers is what a node knows of the other workers.
type peers struct {
	mu     sync.Mutex
	layout uint64 // see api.RenewReply
	// epoch grows when segments that were allocated before should not be written any more.
	epoch     uint64
	notBefore time.Time            // of the next allocation
	failed    map[string]time.Time // as secondaries, and when
	slow      map[string]time.Time // to answer reads, and when
	streams   map[*stream]bool
}

// stream is what waits for another worker.
type stream struct {
	worker string
	cancel context.CancelCauseFunc
}

func (p *peers) init() {
	p.failed, p.slow, p.streams = make(map[string]time.Time), make(map[string]time.Time), make(map[*stream]bool)
}

// watch has cancel called if the leader says that a worker is silent, until stop is called.
func (p *peers) watch(worker string, cancel context.CancelCauseFunc) (stop func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &stream{worker, cancel}
	p.streams[s] = true
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.streams, s)
	}
}

// adopt takes the leader's answer to a renewal. A new layout is newer than what this node has seen itself.
func (p *peers) adopt(layout uint64, silent []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for s := range p.streams {
		if slices.Contains(silent, s.worker) {
			s.cancel(errSilent)
		}
	}
	changed, before := layout != p.layout, len(p.failed)
	outdated := func(_ string, at time.Time) bool { return changed || time.Since(at) >= avoidFor }
	maps.DeleteFunc(p.failed, outdated)
	maps.DeleteFunc(p.slow, outdated)
	if p.layout = layout; changed || len(p.failed) < before {
		p.epoch++
	}
}

// fail notes that a secondary has failed, and reports whether that is news.
func (p *peers) fail(worker string) (news bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, again := p.failed[worker]
	if p.failed[worker], p.epoch = time.Now(), p.epoch+1; again {
		p.notBefore = time.Now().Add(retryPause)
	}
	return !again
}

func (p *peers) hasFailed(worker string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.failed[worker].IsZero()
}

func (p *peers) currentEpoch() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.epoch
}

// backoff returns how long the next allocation waits.
func (p *peers) backoff() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Until(p.notBefore)
}

// forAllocation returns the epoch, and whom to avoid in it.
func (p *peers) forAllocation() (epoch uint64, avoid []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.epoch, slices.Collect(maps.Keys(p.failed))
}

func (p *peers) markSlow(worker string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.slow[worker] = time.Now()
}

func (p *peers) isSlow(worker string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.slow[worker].IsZero()
}
