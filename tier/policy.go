package tier

import (
	"context"
	"sync"
	"sync/atomic"
)

// policy orders the units of a directory for eviction. Implementations are
// safe for concurrent use, allocate nothing per access, and take no lock in
// touch.
type policy interface {
	// add takes a unit in as the newest; one that is in already stays where
	// it is.
	add(u *unit)
	// remove takes a unit out.
	remove(u *unit)
	// touch notes a hit.
	touch(u *unit)
	// nextToEvict returns the next eviction candidate, or nil if all units are pinned. The unit
	// stays in the order; the next call returns another one if there is one.
	nextToEvict() *unit
	// nextToEvictExcept is nextToEvict that skips the spared units; nil if it finds no other.
	nextToEvictExcept(spared func(u *unit) bool) *unit
	// glance is nextToEvictExcept that examines a bounded number of units. The next call
	// goes on from there.
	glance(spared func(u *unit) bool) *unit
	// units returns all units in the order in which a later run is to add
	// them.
	units() []*unit
}

// runner is a policy that works in the background, too; run returns when ctx
// ends.
type runner interface {
	run(ctx context.Context)
}

const (
	// youngShare is the share of the units that are on probation: one of so
	// many. More of them find more that is read twice in a short time, and
	// leave less space for what has proved itself.
	youngShare = 16
	// quietEvictions is how many evictions in a row must take young units, with no hit on an old
	// unit whose bit was cleared, before the clock of the old ones turns. With fewer, shuffled
	// epochs lose what they would hit; with more, the cache adapts more slowly to a change in
	// popularity.
	quietEvictions = 64
	// maxClockSteps bounds how many old units the clock passes for one eviction. With
	// fewer, more of a data set that is read once, as a load job does, is gone
	// before the bits of what nobody reads any more are cleared.
	maxClockSteps = 16
)

// paced keeps what has proved itself until it has had the time to prove
// itself again. It is made for training, which reads each file once an epoch
// in an order that is always new: there all files are worth the same, and what
// was read last is the last to be read again, so that whoever replaces the old
// by the new, as LRU and SIEVE do, loses what the rest of the epoch would hit.
//
// A unit enters young, in a FIFO queue that holds a sixteenth of all units. It becomes old when
// it is pushed out of that queue or was hit. Eviction takes the oldest young unit. The old
// units form a CLOCK: a step clears the oldest one's bit and moves it to the other end or, if
// the bit was clear, evicts it, so that a young one can become old. The pace of the clock is
// the point. While old units whose bits were cleared are still being hit, it is fast enough,
// and stands still. When these hits stop, because the epoch is over or another data set is
// being read, it takes up to maxClockSteps steps for each eviction.
type paced struct {
	mu         sync.Mutex
	young, old unitList
	hand       *unit       // of victims.go; nil: at the first unit
	asked      int         // candidates since one was removed: the others were refused
	quiet      int         // candidates since the last that found fresh set
	fresh      atomic.Bool // an old unit's bit was set since the last candidate
}

func (q *paced) add(u *unit) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if u.state.Load()&unitQueued != 0 {
		return
	}
	u.state.Or(unitQueued)
	q.young.push(u)
	for q.young.n > max(1, (q.young.n+q.old.n)/youngShare) {
		q.makeOld()
	}
}

func (q *paced) remove(u *unit) {
	q.mu.Lock()
	defer q.mu.Unlock()
	state := u.state.Load()
	if state&unitQueued == 0 {
		return
	}
	q.asked = 0
	if q.hand == u {
		q.hand = q.after(u)
	}
	u.state.And(^(unitQueued | unitOld))
	if state&unitOld != 0 {
		q.old.remove(u)
	} else {
		q.young.remove(u)
	}
}

func (q *paced) touch(u *unit) {
	if u.state.Load()&unitVisited != 0 {
		return // a set bit costs no write to a shared line
	}
	before := u.state.Or(unitVisited)
	if before&(unitOld|unitVisited) == unitOld && !q.fresh.Load() {
		q.fresh.Store(true)
	}
}

func (q *paced) nextToEvict() *unit {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.fresh.Swap(false) {
		q.quiet = 0
	} else {
		q.quiet++
	}
	q.asked++
	if !q.makeHitOld() {
		old := q.quiet >= min(quietEvictions, (q.young.n+q.old.n)/2)
		if old == (q.asked%2 == 1) { // after a refusal, the other queue's turn
			if u := q.turnClock(min(maxClockSteps, q.old.n)); u != nil {
				return u
			}
		}
		if u := q.young.idle(); u != nil {
			return u
		}
	}
	if u := q.turnClock(2 * q.old.n); u != nil { // the first round may do no more than clear all bits
		return u
	}
	return q.young.idle()
}

// makeOld makes the oldest of the young an old one. It has its bit set, so that
// its first hit says nothing about the pace.
func (q *paced) makeOld() {
	u := q.young.tail
	q.young.remove(u)
	u.state.Or(unitOld | unitVisited)
	q.old.push(u)
}

// makeHitOld moves on the oldest of the young as long as it was hit, and reports
// whether there was one.
func (q *paced) makeHitOld() (found bool) {
	for q.young.n > 0 && q.young.tail.state.Load()&unitVisited != 0 {
		q.makeOld()
		found = true
	}
	return found
}

// turnClock takes up to n steps over the old units, and returns the first that may be evicted.
func (q *paced) turnClock(n int) *unit {
	for range n {
		u := q.old.tail
		q.old.remove(u)
		q.old.push(u)
		if u.pins.Load() == 0 && u.state.And(^unitVisited)&unitVisited == 0 {
			return u
		}
	}
	return nil
}

// searchStep is how many units a search examines before it releases the policy's lock.
const searchStep = 4096

func (q *paced) nextToEvictExcept(spared func(u *unit) bool) *unit {
	for examined := 0; ; examined += searchStep {
		q.mu.Lock()
		u, all := q.search(spared), q.young.n+q.old.n
		q.mu.Unlock()
		if u != nil || examined > 2*all { // the first round may do no more than clear all bits
			return u
		}
	}
}

func (q *paced) glance(spared func(u *unit) bool) *unit {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.search(spared)
}

// search examines the next units for one that may be evicted. A young one that is spared, in
// use or hit becomes old, so that the next search need not skip it again.
func (q *paced) search(spared func(u *unit) bool) *unit {
	for range min(searchStep, 2*(q.young.n+q.old.n)) {
		if u := q.young.tail; u != nil {
			if u.pins.Load() > 0 || u.state.Load()&unitVisited != 0 || spared(u) {
				q.makeOld()
				continue
			}
			q.young.remove(u) // it may be refused: the next call names another one
			q.young.push(u)
			return u
		}
		u := q.old.tail
		q.old.remove(u)
		q.old.push(u)
		if u.pins.Load() == 0 && !spared(u) && u.state.And(^unitVisited)&unitVisited == 0 {
			return u
		}
	}
	return nil
}

func (q *paced) units() []*unit {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := make([]*unit, 0, q.old.n+q.young.n)
	all = q.old.appendTo(all)
	return q.young.appendTo(all)
}

// unitList is a queue in order of arrival, linked through prev (newer) and
// next (older).
type unitList struct {
	head, tail *unit // newest and oldest
	n          int
}

func (l *unitList) push(u *unit) {
	u.prev, u.next = nil, l.head
	if l.head != nil {
		l.head.prev = u
	} else {
		l.tail = u
	}
	l.head = u
	l.n++
}

func (l *unitList) remove(u *unit) {
	if u.prev != nil {
		u.prev.next = u.next
	} else {
		l.head = u.next
	}
	if u.next != nil {
		u.next.prev = u.prev
	} else {
		l.tail = u.prev
	}
	u.prev, u.next = nil, nil
	l.n--
}

// idle returns the oldest unit that is not pinned and makes it the newest, as
// it does with those that are pinned; nil if all are.
func (l *unitList) idle() *unit {
	for range l.n {
		u := l.tail
		l.remove(u)
		l.push(u)
		if u.pins.Load() == 0 {
			return u
		}
	}
	return nil
}

// appendTo appends all units, the oldest first.
func (l *unitList) appendTo(all []*unit) []*unit {
	for u := l.tail; u != nil; u = u.prev {
		all = append(all, u)
	}
	return all
}
