package tier

import (
	"cmp"

	"millrace/block"
)

// The search for replicas that an optional one may evict goes round their eviction order with a hand of
// its own, and does not change that order.

// clearLead is how much more often than the victims a candidate must be read. If all files are equally
// popular, about one read in a hundred reaches that by chance.
const clearLead = 16

// contest is a candidate for an optional replica, which was read three times from since until now.
type contest struct {
	id         block.FileID
	since, now seconds
}

// losesTo reports whether the next units were last read before a time, and clearly less often than a candidate.
// It looks for a run of files at the hand whose idle times add up to clearLead times the span of the
// candidate's reads, each counted like the shortest. So one file that has long been idle is enough, and
// so are many of a data set that nobody reads any more. The hand stays at such a run, and leaves any other.
func (q *paced) losesTo(c contest, before seconds) bool {
	if before <= 0 {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	var start *unit
	var last *part
	var files int64
	var newest seconds
	for range searchStep {
		u := q.step()
		if u == nil {
			return false
		}
		if u.part.id == c.id {
			continue
		}
		if newest = max(newest, u.used.Load()); newest >= before {
			return false
		}
		if last == nil {
			start = u
		}
		if u.part != last || u == start { // if all are idle, they may count again
			files++
		}
		last = u.part
		if files*int64(c.now-newest) >= clearLead*int64(c.now-c.since+touchLag) {
			q.hand = start
			return true
		}
	}
	return false
}

// nextIdle moves the hand to one of the next units that is not pinned and was last read before a time,
// and returns it; nil if there is none.
func (q *paced) nextIdle(before seconds, steps int) *unit {
	if before <= 0 {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for range min(steps, q.young.n+q.old.n) {
		if u := q.step(); u.used.Load() < before && u.pins.Load() == 0 {
			q.hand = u
			return u
		}
	}
	return nil
}

// pass moves the hand on if it is at u.
func (q *paced) pass(u *unit) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.hand == u {
		q.step()
	}
}

// step returns the unit at the hand, or nil if there are none, and moves the hand on. mu is held.
func (q *paced) step() *unit {
	u := cmp.Or(q.hand, q.after(nil))
	q.hand = q.after(u)
	return u
}

// after returns the unit that follows u: the old ones, then the young ones, then nil. mu is held.
func (q *paced) after(u *unit) *unit {
	switch u {
	case nil:
		return cmp.Or(q.old.tail, q.young.tail)
	case q.old.head:
		return q.young.tail
	}
	return u.prev
}
