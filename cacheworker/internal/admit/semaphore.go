package admit

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// shareOfFree is how many times the free bytes one Share may hold, which gives a Share
	// that is alone 3/4 of the semaphore.
	shareOfFree = 3
	// readerLinger is for how long after a read loads stay throttled.
	readerLinger = 500 * time.Millisecond
	// maxYield bounds how long a response lies unread between two pages, since servers
	// close idle connections.
	maxYield = time.Second
)

// usage is a number of requests or items, and their bytes.
type usage struct {
	count int
	bytes int64
}

func (u usage) plus(bytes int64) usage  { return usage{u.count + 1, u.bytes + bytes} }
func (u usage) minus(bytes int64) usage { return usage{u.count - 1, u.bytes - bytes} }

// Semaphore is a priority semaphore over the requests and bytes in flight to all origins.
// Waiters are admitted by priority, and equals in the order of their arrival.
//
// Each under-store mount has a Share, which holds a bounded number of requests and at most
// shareOfFree times the bytes that are still free. So frozen servers never take the whole
// semaphore, however many there are. A Share with nothing in flight may always send one
// request, even beyond the limit. A waiter that does not fit blocks those behind it in its own
// Share, so that small requests cannot starve large ones, and no others.
//
// A request of a load also needs one of its Share's load slots, so that readers need not queue
// at all. The slots cover 7/8 of a Share while loads are alone, and 1/8 while there are readers
// of any mount, since all use the same link and disks. There is always one slot, so that loads
// finish. A request that a reader joins needs none.
type Semaphore struct {
	size                 int64
	maxRequests          int   // of one Share
	idleLoads, busyLoads usage // the load slots of one Share, without and with readers

	created   time.Time
	busyUntil atomic.Int64 // a time.Duration since created

	mu      sync.Mutex
	free    int64 // negative while Shares have their one request beyond the limit
	waiters []*Permit
	round   uint64 // counts the calls of admit
}

// Share is the part of one Semaphore that one under-store mount, or all peers together, hold.
// The zero value is ready to use.
type Share struct {
	// All fields are guarded by the Semaphore's lock.
	inFlight, slots    usage
	blocked, throttled uint64 // the last round in which a waiter found no bytes, or no slot
}

// Permit is the right to have one request in flight.
type Permit struct {
	sem      *Semaphore
	share    *Share
	bytes    int64
	priority *SharedPriority

	// Guarded by the Semaphore's lock.
	ready             chan struct{} // closed when it leaves the queue; nil outside of it
	rank              Priority      // its priority during one round
	hasBytes, hasSlot bool
}

// NewSemaphore returns a semaphore of size bytes, with up to maxRequests for each Share.
func NewSemaphore(size int64, maxRequests int) *Semaphore {
	ofShare := size / (shareOfFree + 1) * shareOfFree
	return &Semaphore{
		size: size, free: size, maxRequests: maxRequests, created: time.Now(),
		idleLoads: usage{maxRequests - max(maxRequests/8, 1), ofShare - ofShare/8},
		busyLoads: usage{maxRequests / 8, size / 16},
	}
}

// NoteReader throttles loads for a moment, because a reader needs a disk or the network. It
// takes no lock and seldom writes, since all readers call it.
func (s *Semaphore) NoteReader() {
	if until := int64(time.Since(s.created) + readerLinger); until-s.busyUntil.Load() > int64(readerLinger/16) {
		s.busyUntil.Store(until)
	}
}

// Acquire waits until a request of n bytes may be sent, or returns ctx's error. A request
// larger than the semaphore takes all of it. The priority may be raised meanwhile.
func (s *Semaphore) Acquire(ctx context.Context, share *Share, n int64, priority *SharedPriority) (*Permit, error) {
	if !priority.Background() {
		s.NoteReader()
	}
	p := &Permit{sem: s, share: share, bytes: min(n, s.size), priority: priority, ready: make(chan struct{})}
	s.mu.Lock()
	s.waiters = append(s.waiters, p)
	s.mu.Unlock()
	for ctx.Err() == nil {
		if p.wait(ctx, readerLinger) { // no event says that the readers have gone
			return p, nil
		}
	}
	p.Release()
	return nil, ctx.Err()
}

// Yield is called between two pages of a response. If readers have arrived and loads hold too
// many slots, it gives up the request's slot and waits briefly for another, ahead of the
// requests that have not begun.
func (p *Permit) Yield(ctx context.Context) {
	s := p.sem
	if p.priority.raised == nil {
		return // it never had a slot
	}
	s.mu.Lock()
	if p.hasSlot && !s.slotsFit(p.share.slots) {
		p.share.slots, p.hasSlot = p.share.slots.minus(p.bytes), false
		p.ready = make(chan struct{})
		s.waiters = slices.Insert(s.waiters, 0, p)
	}
	queued := p.ready != nil
	s.mu.Unlock()
	if queued {
		p.wait(ctx, maxYield)
	}
}

// Release ends the request. It must be called once.
func (p *Permit) Release() {
	s := p.sem
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.ready != nil {
		s.waiters = slices.DeleteFunc(s.waiters, func(w *Permit) bool { return w == p })
	}
	if p.hasSlot {
		p.share.slots = p.share.slots.minus(p.bytes)
	}
	if p.hasBytes {
		p.share.inFlight = p.share.inFlight.minus(p.bytes)
		s.free += p.bytes
	}
	s.admit()
}

// wait reports whether p has left the queue. It gives up when ctx ends and, for background
// work, after timeout or when a reader joins.
func (p *Permit) wait(ctx context.Context, timeout time.Duration) bool {
	background := p.priority.Background()
	ready := p.poll()
	if ready == nil {
		return true
	}
	var raised <-chan struct{}
	var expired <-chan time.Time
	if background {
		raised, expired = p.priority.raised, time.After(timeout)
	}
	select {
	case <-ready:
		return true
	case <-raised:
		return p.poll() == nil
	case <-expired:
	case <-ctx.Done():
	}
	return false
}

// poll admits what fits, and returns p.ready.
func (p *Permit) poll() <-chan struct{} {
	p.sem.mu.Lock()
	defer p.sem.mu.Unlock()
	p.sem.admit()
	return p.ready
}

// admit admits the waiters that fit, the highest priority first. The lock is held.
func (s *Semaphore) admit() {
	s.round++
	for _, p := range s.waiters {
		p.rank = p.priority.Current()
	}
	for rank := range priorities {
		for _, p := range s.waiters {
			if p.rank == rank && s.takeSlot(p) && s.takeBytes(p) {
				close(p.ready)
				p.ready = nil
			}
		}
	}
	s.waiters = slices.DeleteFunc(s.waiters, func(p *Permit) bool { return p.ready == nil })
}

// takeSlot reports whether p has a load slot now, or needs none.
func (s *Semaphore) takeSlot(p *Permit) bool {
	if p.rank != Load || p.hasSlot {
		return true
	}
	slots := p.share.slots.plus(p.bytes)
	if p.share.throttled == s.round || !s.slotsFit(slots) {
		p.share.throttled = s.round
		return false
	}
	p.share.slots, p.hasSlot = slots, true
	return true
}

// slotsFit reports whether the loads of one Share may have u in flight now.
func (s *Semaphore) slotsFit(u usage) bool {
	limit := s.idleLoads
	if int64(time.Since(s.created)) < s.busyUntil.Load() {
		limit = s.busyLoads
	}
	return u.count <= 1 || u.count <= limit.count && u.bytes <= limit.bytes
}

// takeBytes reports whether p counts as in flight now.
func (s *Semaphore) takeBytes(p *Permit) bool {
	if p.hasBytes {
		return true
	}
	u, free := p.share.inFlight.plus(p.bytes), s.free-p.bytes
	if p.share.blocked == s.round || u.count > 1 && (u.count > s.maxRequests || u.bytes > shareOfFree*free) {
		p.share.blocked = s.round
		return false
	}
	p.share.inFlight, s.free, p.hasBytes = u, free, true
	return true
}

// Queued returns how many requests the limits on requests and bytes hold back. Loads that
// wait for a slot do not count.
func (s *Semaphore) Queued() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.waiters {
		if !p.hasBytes && (p.hasSlot || p.priority.Current() != Load) {
			n++
		}
	}
	return n
}

// InFlight returns the bytes of all requests that hold a permit.
func (s *Semaphore) InFlight() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.size - s.free
}

// Size returns the limit on bytes in flight.
func (s *Semaphore) Size() int64 { return s.size }
