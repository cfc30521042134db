package tier

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// adviser suggests which units of a directory to evict. It is asynchronous: it may be late,
// lose events, and name units that cannot be evicted. One goroutine calls its methods, except
// for hit.
type adviser interface {
	// admit tells of a unit that takes so many bytes. false: it did not
	// listen, and may be told again.
	admit(u *unit, bytes int64) bool
	// hit tells of an access. It is on the way of a read, and never waits.
	hit(u *unit)
	// forget tells that a unit is gone.
	forget(u *unit)
	// knows reports whether the adviser still counts on a unit.
	knows(u *unit) bool
	// resize tells how many bytes there are for all.
	resize(bytes int64)
	close()
}

// makeAdviser starts an adviser that calls suggest with each unit that it would evict. suggest
// never blocks.
type makeAdviser func(bytes int64, suggest func(*unit)) (adviser, error)

const (
	// adviceShare is the share of a directory that its adviser is told of: it names eviction
	// candidates before the directory is full, since nobody waits for it.
	adviceShare = 0.9
	// maxAdvice bounds the eviction candidates that are remembered, and the events that
	// the adviser is behind by; what is more is lost, and found by a sweep.
	maxAdvice = 1 << 14
	// sweepUnits is how many units are looked at each sweepInterval.
	sweepUnits    = 1 << 14
	sweepInterval = time.Second
	seedPause     = 10 * time.Millisecond
)

// advised is the eviction policy of memory: the adviser's suggestions first, then the order of
// paced. Nothing waits for the adviser. Events reach it through a bounded channel and are
// dropped when that is full; its suggestions arrive in a bounded list. A suggested unit that
// somebody has open stays cached, although the adviser has forgotten it. A sweep finds such
// units, and those whose events were dropped, and has them evicted first.
type advised struct {
	paced

	make   makeAdviser
	limit  func() int64
	log    *slog.Logger
	events chan adviceEvent

	adviserMu sync.RWMutex // keeps hits away from an adviser that is closed
	adviser   adviser      // nil while none runs

	listsMu sync.Mutex
	lost    unitQueue // found by the sweep; evicted first
	named   unitQueue // by the adviser
}

type adviceEvent struct {
	u    *unit
	gone bool
}

// unitQueue is a bounded queue.
type unitQueue struct{ list []*unit }

func (q *unitQueue) push(u *unit) bool {
	if len(q.list) >= maxAdvice {
		return false
	}
	q.list = append(q.list, u)
	return true
}

func (q *unitQueue) pop() *unit {
	if len(q.list) == 0 {
		return nil
	}
	u := q.list[0]
	q.list[0] = nil
	if q.list = q.list[1:]; len(q.list) == 0 {
		q.list = nil
	}
	return u
}

// newAdvised makes the policy; run starts the adviser. limit returns the bytes
// that the directory may take.
func newAdvised(mk makeAdviser, limit func() int64, log *slog.Logger) *advised {
	return &advised{make: mk, limit: limit, log: log, events: make(chan adviceEvent, maxAdvice)}
}

func (a *advised) add(u *unit) {
	if u.state.Load()&unitQueued != 0 {
		return
	}
	a.paced.add(u)
	a.tell(u, false)
}

func (a *advised) remove(u *unit) {
	a.paced.remove(u)
	a.tell(u, true)
}

func (a *advised) touch(u *unit) {
	a.paced.touch(u)
	if !a.adviserMu.TryRLock() {
		return
	}
	defer a.adviserMu.RUnlock()
	if a.adviser != nil {
		a.adviser.hit(u)
	}
}

// tell passes an event on, if there is space for it.
func (a *advised) tell(u *unit, gone bool) {
	select {
	case a.events <- adviceEvent{u, gone}:
	default:
	}
}

// nextToEvict returns what the sweep found, then what the adviser suggested, then what paced
// says. A unit that was hit since it was suggested gets another chance.
func (a *advised) nextToEvict() *unit {
	for {
		u := a.next()
		switch {
		case u == nil:
			return a.paced.nextToEvict()
		case u.state.Load()&unitQueued == 0 || u.pins.Load() > 0:
		case u.state.Load()&unitVisited != 0:
			a.tell(u, false)
		default:
			return u
		}
	}
}

func (a *advised) next() *unit {
	a.listsMu.Lock()
	defer a.listsMu.Unlock()
	u := a.lost.pop()
	if u == nil {
		u = a.named.pop()
	}
	if u != nil {
		u.state.And(^(unitNamed | unitMissed))
	}
	return u
}

// name takes advice in. The adviser calls it; it never waits.
func (a *advised) name(u *unit) {
	a.listsMu.Lock()
	defer a.listsMu.Unlock()
	if u.state.Load()&(unitQueued|unitNamed) == unitQueued && a.named.push(u) {
		u.state.Or(unitNamed)
		u.state.And(^unitVisited) // a hit from now on is a reason to keep it
	}
}

// run starts the adviser, tells it what the directory has, and keeps it told
// until ctx ends.
func (a *advised) run(ctx context.Context) {
	ad, err := a.make(a.size(), a.name)
	if err != nil {
		a.log.Warn("memory is evicted in the order of arrival: its adviser does not start", slog.Any("error", err))
		return
	}
	a.set(ad)
	defer ad.close()
	defer a.set(nil)
	tick := time.NewTicker(sweepInterval)
	defer tick.Stop()
	if !a.seed(ctx, ad) {
		return
	}
	var rest []*unit // of this pass over all units
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-a.events:
			if e.gone {
				ad.forget(e.u)
			} else if e.u.state.Load()&unitQueued != 0 {
				ad.admit(e.u, e.u.size()) // if it does not listen, the sweep finds that
			}
		case <-tick.C:
			ad.resize(a.size())
			if len(rest) == 0 {
				rest = a.units()
			}
			n := min(len(rest), sweepUnits)
			a.sweep(ad, rest[:n])
			rest = rest[n:]
		}
	}
}

func (a *advised) size() int64 { return int64(adviceShare * float64(a.limit())) }

func (a *advised) set(ad adviser) {
	a.adviserMu.Lock()
	a.adviser = ad
	a.adviserMu.Unlock()
}

// seed tells of what was there before the adviser, as fast as it listens.
func (a *advised) seed(ctx context.Context, ad adviser) bool {
	for _, u := range a.units() {
		for !ad.admit(u, u.size()) {
			select {
			case <-ctx.Done():
				return false
			case <-time.After(seedPause):
			}
		}
	}
	return ctx.Err() == nil
}

// sweep queues for eviction the units that the adviser knows neither now nor at the last sweep.
// One miss is not enough: it may not have read a recent event yet.
func (a *advised) sweep(ad adviser, units []*unit) {
	for _, u := range units {
		state := u.state.Load()
		switch {
		case state&unitQueued == 0 || state&unitNamed != 0:
		case ad.knows(u):
			u.state.And(^unitMissed)
		case state&unitMissed == 0:
			u.state.Or(unitMissed)
		default:
			a.listsMu.Lock()
			if a.lost.push(u) {
				u.state.Or(unitNamed)
				u.state.And(^unitVisited)
			}
			a.listsMu.Unlock()
		}
	}
}
