package tier

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"millrace/internal/errs"
	"millrace/internal/progress"
	"millrace/internal/size"
	"millrace/rule"
)

// quota is a store's share of what a rule allows to be cached. Files under it evict each other:
// a CLOCK hand goes over them in the order of their paths, and evicts what was not read since
// its last visit.
type quota struct {
	book   *rulebook
	zone   *zone // of its rule
	limit  int64
	cached atomic.Int64

	mu       sync.Mutex // held while bytes pass from reserved to cached
	reserved int64

	handMu sync.Mutex   // one goroutine evicts at a time; taken before evictMu
	place  int          // of zone.places
	after  *part        // nil: at the place's start
	vain   [2]time.Time // no search for reads, and for loads, before this time: the last one found nothing
}

func newQuota(b *rulebook, z *zone) *quota {
	q := &quota{book: b, zone: z, limit: z.Quota}
	if b.Share < 1 {
		q.limit = int64(float64(z.Quota) * b.Share)
	}
	return q
}

// take reserves bytes, if they fit.
func (q *quota) take(bytes int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.cached.Load()+q.reserved+bytes > q.limit {
		return false
	}
	q.reserved += bytes
	return true
}

// obey does for a reservation what the rules say before space is made: it refuses what
// they do not admit, notes a pin, and charges the quota.
func (r *Reservation) obey() error {
	b, p := r.s.rules.now(), r.p
	z := b.zoneOf(p)
	if z == nil {
		return nil
	}
	if err := b.admits(p.asFile()); err != nil {
		return err
	}
	if r.fillsReplicaBlocks() {
		if z.pins(p) { // the blocks that are owned here will need their share
			r.s.unkeepOthers(p)
		}
		return nil
	}
	if z.pins(p) {
		r.pinnedBy, r.mustKeep = z, r.claim != nil
	}
	if z.quota == nil || !p.countsForRules() {
		return nil
	}
	var bytes int64
	p.mu.Lock()
	for _, e := range p.missingRuns(r.first, r.end) {
		bytes += e.Length
	}
	fresh := p.dirIndex == noDir
	p.mu.Unlock()
	if fresh && r.pinnedBy != nil {
		r.s.unkeepOthers(p)
	}
	if bytes > 0 && !r.s.takeQuota(z.quota, bytes, r.claim) {
		return errs.E(errs.NoSpace, "", "", &RuleError{fmt.Sprintf(
			"%s allows %v on this worker, and has no space for %v more beside what is pinned, in use or being loaded; raise the quota, or load less",
			z.Cite(rule.Quota), size.Bytes(z.quota.limit), size.Bytes(bytes))})
	}
	r.quota, r.quotaLeft = z.quota, bytes
	return nil
}

// spend ends the reservation of bytes of the quota, and calls count, which may add
// them to what is cached: nobody finds them in both or in neither. p.mu is held.
func (r *Reservation) spend(bytes int64, count func()) {
	if q := r.quota; q != nil {
		q.mu.Lock()
		defer q.mu.Unlock()
		bytes = min(bytes, r.quotaLeft)
		q.reserved -= bytes
		r.quotaLeft -= bytes
	}
	count()
}

// trimQuotas evicts what exceeds the quotas of a rulebook, as far as it can.
func (s *Store) trimQuotas(b *rulebook) {
	if b != nil {
		for _, q := range b.quotas {
			s.takeQuota(q, 0, nil)
		}
	}
}

// takeQuota reserves bytes of a quota, and evicts until they fit. With a claim it
// spares what ReserveFor spares.
func (s *Store) takeQuota(q *quota, bytes int64, c *Claim) bool {
	if q.take(bytes) {
		return true
	}
	q.handMu.Lock()
	defer q.handMu.Unlock()
	spared, vain := func(*unit) bool { return false }, &q.vain[0]
	if c != nil {
		spared, vain = (&claimSearch{c: c}).spared, &q.vain[1]
	}
	began := time.Now()
	if bytes > q.limit || began.Before(*vain) {
		return false
	}
	examined, refused, excess := 0, 0, q.cached.Load()-q.limit
	// The rest of this round, one that may do no more than clear all bits, and a last one.
	for range 3 * len(q.zone.places) {
		for p := range s.paths.within(q.zone.places[q.place], q.after) {
			examined++
			q.after = p
			for _, u := range q.evictableIn(p, spared) {
				if q.take(bytes) {
					return true
				}
				if s.dirOf(p).evict(u) {
					excess = s.reportTrim(q, excess)
					continue
				}
				refused++
				break // the kernel says the same of its other blocks
			}
			if fits := q.take(bytes); fits || refused > maxRefused {
				return fits
			}
		}
		q.place, q.after = (q.place+1)%len(q.zone.places), nil
	}
	if examined > searchStep {
		*vain = began.Add(vainPause * time.Since(began))
	}
	return q.take(bytes)
}

// reportTrim reports an eviction while a quota is exceeded, as it is after it was lowered. SetRules then
// waits for whoever evicts. It returns the excess of now.
func (s *Store) reportTrim(q *quota, excess int64) int64 {
	if excess <= 0 {
		return 0
	}
	now := q.cached.Load() - q.limit
	s.rules.work.Report(progress.Step{Bytes: max(excess-now, 0)})
	return now
}

// evictableIn returns the units of p that may be evicted for the quota.
func (q *quota) evictableIn(p *part, spared func(*unit) bool) (found []*unit) {
	if z := q.book.zoneOf(p); z == nil || z.quota != q || !p.countsForRules() {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	older := p.state.Load()&unitSuperseded != 0
	p.all(func(u *unit) {
		if u.state.Load()&(unitQueued|unitReplica) == unitQueued && u.pins.Load() == 0 && (older || !spared(u) && u.state.And(^unitVisited)&unitVisited == 0) {
			found = append(found, u)
		}
	})
	return found
}
