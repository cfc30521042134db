package admit

import (
	"context"
	"slices"
	"sync"
)

const (
	// fullMounts is how many mounts may be at their limits at the same time.
	fullMounts = 2
	// minItemRequests is how many requests of a large item may always be in flight.
	minItemRequests = 4
)

// Loads admits the items of load jobs, and keeps each job to its bandwidth.
//
// It limits the number and the bytes of the items in progress for each under-store mount, and
// to twice as much for all mounts together, so that a frozen mount leaves capacity for the
// others. Freed capacity goes to the mount with the fewest items and, within it, to the job
// with the fewest. A job without any may exceed its mount's limit by half, so that it need not
// wait for another job's long items. Beyond minBackground items, a mount runs only as many as
// fill its window. It is safe for concurrent use.
type Loads struct {
	limit  usage // of one mount
	window func(mount uint64) *Window

	mu       sync.Mutex
	jobs     map[string]*Job
	mounts   map[uint64]*mountItems
	running  usage
	arrivals uint64
}

// mountItems are the items of one mount that run or wait.
type mountItems struct {
	window  *Window
	running usage
	byJob   map[*Job]int // running
	waiting []*Item      // in the order of arrival
}

// Item is an item of a load task that was admitted.
type Item struct {
	job     *Job
	mount   uint64
	bytes   int64
	arrival uint64
	ready   chan struct{} // closed when it may run
	paying  bool          // it holds the job's turn
}

// NewLoads returns a Loads that runs up to so many items and bytes for each mount.
func NewLoads(items int, bytes int64, window func(mount uint64) *Window) *Loads {
	return &Loads{limit: usage{items, bytes}, window: window, jobs: map[string]*Job{}, mounts: map[uint64]*mountItems{}}
}

// Begin waits until an item of the job may run, or returns ctx's error. An item larger than
// the limit counts as the limit.
//
// While the job has a bandwidth, an item first waits until the earlier ones have paid for all
// their bytes: items that only wait for bandwidth must not take the places of other jobs.
func (j *Job) Begin(ctx context.Context, mount uint64, bytes int64) (*Item, error) {
	l := j.loads
	item := &Item{job: j, mount: mount, bytes: min(bytes, l.limit.bytes), ready: make(chan struct{}), paying: j.limited()}
	if item.paying {
		select {
		case j.turn <- struct{}{}:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	window := l.window(mount)
	l.mu.Lock()
	m := l.mounts[mount]
	if m == nil {
		m = &mountItems{byJob: map[*Job]int{}}
		l.mounts[mount] = m
	}
	m.window = window
	l.arrivals++
	item.arrival = l.arrivals
	m.waiting = append(m.waiting, item)
	l.admit()
	l.mu.Unlock()
	select {
	case <-item.ready:
		return item, nil
	case <-ctx.Done():
		item.End()
		return nil, ctx.Err()
	}
}

// Requests returns how many requests the item should have in flight now: its share of the window.
func (item *Item) Requests() int {
	l := item.job.loads
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.mounts[item.mount]
	return max((m.window.Background()+m.running.count-1)/m.running.count, minItemRequests)
}

// Paid says that the item will not call Job.Pay again, so that the job's next item may begin.
func (item *Item) Paid() {
	if item.paying {
		item.paying = false
		<-item.job.turn
	}
}

// End gives up the item's place. It must be called once.
func (item *Item) End() {
	defer item.Paid()
	l := item.job.loads
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.mounts[item.mount]
	if i := slices.Index(m.waiting, item); i >= 0 {
		m.waiting = slices.Delete(m.waiting, i, i+1)
	} else {
		if m.byJob[item.job]--; m.byJob[item.job] == 0 {
			delete(m.byJob, item.job)
		}
		m.running, l.running = m.running.minus(item.bytes), l.running.minus(item.bytes)
	}
	if m.running.count == 0 && len(m.waiting) == 0 {
		delete(l.mounts, item.mount)
	}
	l.admit()
}

// admit starts the items that fit. The lock is held.
func (l *Loads) admit() {
	for {
		m, item := l.next()
		// Nothing overtakes the next item, or smaller ones would starve it.
		if m == nil || l.running.count >= fullMounts*l.limit.count || l.running.bytes+item.bytes > fullMounts*l.limit.bytes {
			return
		}
		m.waiting = slices.DeleteFunc(m.waiting, func(o *Item) bool { return o == item })
		m.byJob[item.job]++
		m.running, l.running = m.running.plus(item.bytes), l.running.plus(item.bytes)
		close(item.ready)
	}
}

// next picks, of the mounts that are below their limits and have an item waiting, the one with
// the fewest running items; of several, the one whose item has waited longest.
func (l *Loads) next() (best *mountItems, first *Item) {
	for _, m := range l.mounts {
		if len(m.waiting) == 0 {
			continue
		}
		item := slices.MinFunc(m.waiting, func(a, b *Item) int { return m.byJob[a.job] - m.byJob[b.job] })
		requests := int(min(max(item.bytes/busyRequest, 1), minItemRequests))
		limit := usage{min(l.limit.count, max(m.window.Size()/requests, minBackground)), l.limit.bytes}
		if m.byJob[item.job] == 0 { // the other mounts keep half of their capacity
			limit = usage{limit.count + limit.count/2, limit.bytes + limit.bytes/2}
		}
		if m.running.count >= limit.count || m.running.bytes+item.bytes > limit.bytes {
			continue
		}
		if best == nil || m.running.count < best.running.count || m.running.count == best.running.count && item.arrival < first.arrival {
			best, first = m, item
		}
	}
	return best, first
}
