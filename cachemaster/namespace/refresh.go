package namespace

import (
	"cmp"
	"container/heap"
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/ufs"
)

// The answers about a directory that is in use are asked for again before their
// freshness ends, by one listing of the directory, so that no reader waits for the
// under-store because of a clock.
//
// Mounts keep what they were told for as long as it is fresh, and ask nothing
// meanwhile. So a directory counts as in use for some ttls after the last question,
// and an answer that is renewed early enough leaves the next mount a good part of its
// time.
//
// A directory of which single names alone are known is listed when somebody asks about
// it a second time, later: most names are read once. A key range (ranges.go) counts as such
// a directory.
//
// A renewal that fails changes nothing: the old answer is given until its time ends,
// and the next reader asks the under-store.

const (
	// usedFor is for how many ttls after the last question about it a directory is
	// in use.
	usedFor = 3
	// sameUse is the part of a ttl, as its divisor, in which all questions about a
	// directory count as one use.
	sameUse = 2
	// minRenewedTTL is the least ttl of mounts whose answers are renewed.
	minRenewedTTL = time.Second
	// maxWatched bounds the directories that are watched: some 300 bytes and a path
	// each. What is not watched is asked for by its readers.
	maxWatched = 32 << 10
	// maxRenewals bounds the listings that are under way, and maxRenewalsOfMount those
	// of one under-store mount, so that one that hangs does not hold up the others. Of a
	// mount with max_requests there is one at a time: its readers wait for those requests.
	maxRenewals        = 32
	maxRenewalsOfMount = 8
	// restFor is for how many ttls a directory is left alone that cannot be listed, or
	// is too long for that.
	restFor = 10
	// namesPerList is how many names one request for a listing brings.
	namesPerList = 1000
)

// watched is a directory that was asked about.
type watched struct {
	key     statKey
	ttl     time.Duration
	used    time.Time // when somebody asked last; if once, first
	expires time.Time // of the answers that are to be renewed
	at      time.Time // when it is checked next
	names   int       // in its listing
	listed  bool      // all of it is known, not only single names
	limited bool      // its mount has max_requests
	once    bool      // one use of single names is known, which is not renewed
	resting bool      // nothing is asked until expires
	index   int       // in the queue; -1: it is being renewed
}

// watchQueue is a heap of directories, the next one first.
type watchQueue []*watched

var _ heap.Interface = (*watchQueue)(nil)

// Len implements heap.Interface.
func (q *watchQueue) Len() int { return len(*q) }

// Less implements heap.Interface.
func (q *watchQueue) Less(i, j int) bool { return (*q)[i].at.Before((*q)[j].at) }

// Swap implements heap.Interface.
func (q *watchQueue) Swap(i, j int) {
	(*q)[i], (*q)[j] = (*q)[j], (*q)[i]
	(*q)[i].index, (*q)[j].index = i, j
}

// Push implements heap.Interface.
func (q *watchQueue) Push(x any) {
	d, _ := x.(*watched)
	d.index = len(*q)
	*q = append(*q, d)
}

// Pop implements heap.Interface.
func (q *watchQueue) Pop() any {
	last := len(*q) - 1
	d := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	d.index = -1
	return d
}

// mountQueue has the directories of one under-store mount that wait for their time.
type mountQueue struct {
	waiting watchQueue
	running int // listings under way
}

// renewals knows the directories that are in use, and when each is to be listed
// again. It is safe for concurrent use.
type renewals struct {
	now  func() time.Time
	most int           // names in the listings under way, if there are several
	wake chan struct{} // told when next may have another answer than before

	mu       sync.Mutex
	dirs     map[statKey]*watched
	mounts   map[uint64]*mountQueue
	running  int // listings under way
	expected int // names in them, as share counts them
	budget   budget

	lists, refused int64 // requests that were made, and directories for which there was no budget
}

func newRenewals(cfg Config, now func() time.Time) *renewals {
	return &renewals{
		now: now, most: cfg.MaxListingEntries, wake: make(chan struct{}, 1),
		dirs: make(map[statKey]*watched), mounts: make(map[uint64]*mountQueue),
		budget: newBudget(cfg.RefreshListsPerHour, now()),
	}
}

// off reports whether answers of m are not renewed.
func (r *renewals) off(m fsm.Mount) bool {
	return r.budget.perHour == 0 || m.Freshness != fsm.FreshTTL || ttlOf(m) < minRenewedTTL
}

func ttlOf(m fsm.Mount) time.Duration { return time.Duration(m.TTLMillis) * time.Millisecond }

// used enters that somebody asked about a directory of m, or a name in it, and got an
// answer that ends to be fresh then.
func (r *renewals) used(m fsm.Mount, dir string, expires time.Time) {
	if r.off(m) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	d, known := r.of(m, dir)
	now := r.now()
	switch {
	case !known:
		d.once = true
		r.put(d, now.Add(usedFor*d.ttl)) // to be forgotten then
		return
	case d.once && now.Sub(d.used) < d.ttl/sameUse:
		return
	}
	d.used = now
	if d.once || d.resting && expires.After(d.expires) {
		d.listed, d.names = false, 0 // a change may have dropped its listing
		r.plan(d, expires)
	}
}

// listed enters that all names of a directory of m are known until then.
func (r *renewals) listed(m fsm.Mount, dir string, names int, expires time.Time) {
	if r.off(m) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	d, _ := r.of(m, dir)
	d.listed, d.names = true, names
	r.plan(d, expires)
}

// of returns what is known of a directory, and whether that was so before. The lock is
// held.
func (r *renewals) of(m fsm.Mount, dir string) (d *watched, known bool) {
	key := keyOf(m, dir)
	if d = r.dirs[key]; d != nil {
		return d, true
	}
	if len(r.dirs) >= maxWatched {
		r.evictOne()
	}
	limits, _ := ufs.ParseLimits(m.Options) // what is wrong there keeps the mount from being opened
	d = &watched{key: key, ttl: ttlOf(m), used: r.now(), limited: limits.Requests > 0, index: -1}
	r.dirs[key] = d
	return d, false
}

// evictOne forgets a directory of the mount that has most of them: any leaf of the heap,
// few of which have their time near. Otherwise a long ttl would keep the places of
// others for days. The lock is held.
func (r *renewals) evictOne() {
	var longest *mountQueue
	for _, q := range r.mounts {
		if longest == nil || len(q.waiting) > len(longest.waiting) {
			longest = q
		}
	}
	if longest == nil || len(longest.waiting) < 2 {
		return
	}
	leaf := len(longest.waiting) - 1 - rand.IntN(len(longest.waiting)/2)
	delete(r.dirs, longest.waiting[leaf].key)
	heap.Remove(&longest.waiting, leaf)
}

// plan has answers renewed that end to be fresh then: when between 60 and 85 % of
// their time have passed, so that what was asked for at once is not renewed at once.
// The lock is held.
func (r *renewals) plan(d *watched, expires time.Time) {
	d.expires, d.resting, d.once = expires, false, false
	r.put(d, expires.Add(-d.ttl*3/20-rand.N(d.ttl/4)))
}

// put schedules a directory for that time. The lock is held.
func (r *renewals) put(d *watched, at time.Time) {
	q := r.mounts[d.key.mount]
	if q == nil {
		q = &mountQueue{}
		r.mounts[d.key.mount] = q
	}
	d.at = at
	if d.index < 0 {
		heap.Push(&q.waiting, d)
	} else {
		heap.Fix(&q.waiting, d.index)
	}
	if d.index == 0 {
		r.changed()
	}
}

// changed wakes the goroutine that waits for the next directory.
func (r *renewals) changed() {
	select {
	case r.wake <- struct{}{}:
	default: // it was told already
	}
}

// renewal is a directory that is to be listed now.
type renewal struct {
	key    statKey
	ttl    time.Duration
	names  int
	listed bool
	idle   bool // nobody asked about it for a ttl
}

// next returns a directory that is to be listed now; if there is none, for how long
// there will be none unless something changes. A caller that gets one calls done.
func (r *renewals) next() (due renewal, wait time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	wait = time.Hour
	if r.running >= maxRenewals {
		return renewal{}, wait
	}
	for mount, q := range r.mounts {
		d := r.first(q, now)
		switch {
		case d == nil && q.running == 0:
			delete(r.mounts, mount)
		case d == nil || q.running >= maxRenewalsOfMount || q.running > 0 && d.limited || r.running > 0 && r.expected+r.share(d.names) > r.most:
		case d.at.After(now):
			wait = min(wait, d.at.Sub(now))
		default:
			heap.Pop(&q.waiting)
			r.running++
			q.running++
			r.expected += r.share(d.names)
			return renewal{key: d.key, ttl: d.ttl, names: d.names, listed: d.listed, idle: now.Sub(d.used) >= d.ttl}, 0
		}
	}
	return renewal{}, wait
}

// share returns how many names a listing counts for among those under way: at most half
// of all, so that a very long directory leaves capacity for others.
func (r *renewals) share(names int) int { return min(names, r.most/2) }

// first returns the directory whose time comes first, and forgets those before it that
// nobody uses any more, or whose answers have ended: their next use asks the under-store.
// The lock is held.
func (r *renewals) first(q *mountQueue, now time.Time) *watched {
	for len(q.waiting) > 0 {
		d := q.waiting[0]
		if d.at.After(now) || now.Sub(d.used) < usedFor*d.ttl && now.Before(d.expires) {
			return d
		}
		heap.Pop(&q.waiting)
		delete(r.dirs, d.key)
	}
	return nil
}

// done ends the listing of a directory. One whose answers are as old as before rests
// until their time ends, or for restFor ttls.
func (r *renewals) done(w renewal, long bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running--
	r.expected -= r.share(w.names)
	r.mounts[w.key.mount].running--
	r.changed()
	d := r.dirs[w.key]
	if d == nil || d.index >= 0 { // it was forgotten, or listed: it waits for its next time
		return
	}
	d.resting = true
	if long {
		d.expires, d.listed, d.names = r.now().Add(restFor*d.ttl), false, 0
	}
	r.put(d, d.expires)
}

// forget drops all directories but those that are being listed.
func (r *renewals) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.dirs)
	for _, q := range r.mounts {
		q.waiting = nil
	}
}

// take takes what a listing costs from the budget, if there is enough.
func (r *renewals) take(w renewal) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	cost := requests(w.names)
	if !r.budget.take(r.now(), cost, w.idle) {
		r.refused++
		return false
	}
	r.lists += int64(cost)
	return true
}

// settle corrects what take took by the names that came.
func (r *renewals) settle(w renewal, names int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if more := requests(names) - requests(w.names); more > 0 {
		r.budget.left -= float64(more)
		r.lists += int64(more)
	}
}

// counts returns the requests that were made, and the directories that got none.
func (r *renewals) counts() (lists, refused int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lists, r.refused
}

// requests returns how many requests bring a listing of so many names.
func requests(names int) int { return max(1, (names+namesPerList-1)/namesPerList) }

// budget bounds the requests within any hour: a tenth of them may come at once, and
// the rest is spread over the hour.
type budget struct {
	perHour float64
	left    float64
	at      time.Time // when left was true
}

func newBudget(perHour int, now time.Time) budget {
	b := budget{perHour: float64(perHour), at: now}
	b.left = b.atOnce()
	return b
}

func (b *budget) atOnce() float64 { return b.perHour / 10 }

// take takes n requests; false if there are not enough. Those for what is idle leave
// half of what may come at once to others.
func (b *budget) take(now time.Time, n int, idle bool) bool {
	if passed := now.Sub(b.at); passed > 0 {
		b.left = min(b.atOnce(), b.left+passed.Hours()*(b.perHour-b.atOnce()))
		b.at = now
	}
	least := 0.0
	if idle {
		least = b.atOnce() / 2
	}
	if b.left-float64(n) < least {
		return false
	}
	b.left -= float64(n)
	return true
}

// Refresh renews the answers about directories that are in use before their freshness
// ends, until ctx does; it returns when all that it started has ended. after tells the
// time as time.NewTimer does; stop frees what waits.
func (n *Namespace) Refresh(ctx context.Context, after func(time.Duration) (passed <-chan time.Time, stop func())) {
	if n.cfg.RefreshListsPerHour == 0 {
		return
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	for ctx.Err() == nil {
		due, wait := n.renewals.next()
		if wait == 0 {
			wg.Go(func() { n.renewals.done(due, n.renew(ctx, due)) })
			continue
		}
		passed, stop := after(wait)
		select {
		case <-passed:
		case <-n.renewals.wake:
		case <-ctx.Done():
		}
		stop()
	}
}

// renew lists a directory, which keeps the answers and plans their next renewal (see
// joinListing). It reports whether that is not worth another try for a while.
func (n *Namespace) renew(ctx context.Context, due renewal) (long bool) {
	st := n.state()
	m, bound := st.MountByID(due.key.mount)
	if !bound || m.Changed != due.key.changed {
		return false
	}
	if strings.Contains(due.key.path, rangeMark) {
		n.renewRange(ctx, m, due)
		return false
	}
	most := n.cfg.MaxListingEntries + 1
	if !n.cache.holds(versionOf(m), due.key.path) {
		if due.listed {
			return false // it did not fit, or it had changed: its readers ask
		}
		if n.cfg.ListAheadLooks == 0 {
			return true
		}
		most = n.cfg.listAheadEntries()
	}
	if !n.renewals.take(due) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, due.ttl)
	defer cancel()
	r, err := n.joinListing(ctx, st.Index, m, due.key.path, false, most)
	if err != nil {
		return false
	}
	defer r.leave()
	names := 0
	defer func() { n.renewals.settle(due, names) }()
	var failure error // of a name: such a listing is not kept
	for {
		infos, leftOut, err := r.next(ctx)
		if err = cmp.Or(err, failure); err != nil || len(infos)+len(leftOut) == 0 {
			return err != nil && !Passing(err)
		}
		names += len(infos) + len(leftOut)
		failure = failureIn(leftOut)
	}
}
