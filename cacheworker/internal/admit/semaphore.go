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
	// While there are readers, loads get a part of the window: of at least busyWindow requests,
	// each of busyRequest bytes.
	busyWindow, busyRequest = 64, 4 << 20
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

// within reports whether u keeps to a limit, which always allows one.
func (u usage) within(limit usage) bool {
	return u.count <= 1 || u.count <= limit.count && u.bytes <= limit.bytes
}

// Semaphore is a priority semaphore over the requests and bytes in flight to all origins.
// Waiters are admitted by priority, and equals in the order of their arrival.
//
// Each under-store mount has a Share, which holds a bounded number of requests and at most
// shareOfFree times the bytes that are still free. So frozen servers never take the whole
// semaphore, however many there are. A Share with nothing in flight may always send one
// request, even beyond the limit. A waiter that does not fit blocks those behind it in its own
// Share, so that small requests cannot starve large ones, and no others.
//
// Read-ahead is limited to the Share's window. A request of a load needs one of its Share's load
// slots, so that readers need not queue at all. The slots cover the window, up to 7/8 of a Share,
// while loads are alone, and 1/8 while there are readers of any mount, since all use the same link
// and disks. There is always one slot, so that loads finish. A request that a reader joins needs
// none.
type Semaphore struct {
	size        int64
	maxRequests int   // of one Share
	maxLoads    usage // the load slots of one Share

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
	Window Window

	// Guarded by the Semaphore's lock.
	inFlight, slots    usage
	ahead              int    // requests in flight that began as read-ahead
	blocked, throttled uint64 // the last round in which a waiter found no bytes, or no slot
}

// fitsAhead reports whether the window has room for more read-ahead.
func (s *Share) fitsAhead() bool { return s.ahead < s.Window.Background() }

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
	ahead             bool // it counts in share.ahead
	began             time.Time
	among             int // how many requests of the Share were in flight then; 0 after a pause
}

// NewSemaphore returns a semaphore of size bytes, with up to maxRequests for each Share.
func NewSemaphore(size int64, maxRequests int) *Semaphore {
	ofShare := size / (shareOfFree + 1) * shareOfFree
	return &Semaphore{
		size: size, free: size, maxRequests: maxRequests, created: time.Now(),
		maxLoads: usage{maxRequests - max(maxRequests/8, 1), ofShare - ofShare/8},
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
	if p.hasSlot && !p.share.slots.within(s.loadSlots(p.share)) {
		p.share.slots, p.hasSlot = p.share.slots.minus(p.bytes), false
		p.ready, p.among = make(chan struct{}), 0
		s.waiters = slices.Insert(s.waiters, 0, p)
	}
	queued := p.ready != nil
	s.mu.Unlock()
	if queued {
		p.wait(ctx, maxYield)
	}
}

// Succeeded says that the response has arrived whole, so that its duration counts for the window.
func (p *Permit) Succeeded() {
	if p.among > 0 {
		p.share.Window.observe(p.bytes, time.Since(p.began), p.among)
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
	if p.ahead {
		p.share.ahead--
	}
	if p.hasBytes {
		p.share.inFlight = p.share.inFlight.minus(p.bytes)
		s.free += p.bytes
	}
	s.admit()
}

// wait reports whether p has left the queue. It gives up when ctx ends, when a reader joins and,
// for background work, after timeout.
func (p *Permit) wait(ctx context.Context, timeout time.Duration) bool {
	priority := p.priority.Current()
	ready := p.poll()
	if ready == nil {
		return true
	}
	var raised <-chan struct{}
	var expired <-chan time.Time
	if priority >= Load {
		raised, expired = p.priority.raised, time.After(timeout)
	} else if priority == ReadAhead {
		raised = p.priority.urgent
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

// takeSlot reports whether p has a load slot now or, as read-ahead, fits the window.
func (s *Semaphore) takeSlot(p *Permit) bool {
	if p.rank == ReadAhead && !p.hasBytes {
		return p.share.fitsAhead()
	}
	if p.rank != Load || p.hasSlot {
		return true
	}
	slots := p.share.slots.plus(p.bytes)
	if p.share.throttled == s.round || !slots.within(s.loadSlots(p.share)) || slots.count > p.share.Window.Background() {
		p.share.throttled = s.round
		return false
	}
	p.share.slots, p.hasSlot = slots, true
	return true
}

// loadSlots returns what the loads of a Share may have in flight now, for the sake of readers.
func (s *Semaphore) loadSlots(share *Share) usage {
	if int64(time.Since(s.created)) >= s.busyUntil.Load() {
		return s.maxLoads
	}
	window := max(share.Window.Size(), busyWindow)
	return usage{min(window, s.maxRequests) / 8, min(int64(window)*busyRequest, s.size) / 16}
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
	p.began, p.among = time.Now(), u.count
	if p.ahead = p.rank == ReadAhead; p.ahead {
		p.share.ahead++
	}
	return true
}

// Queued returns how many requests the limits on requests and bytes hold back. Loads that
// wait for a slot and read-ahead that waits for the window do not count.
func (s *Semaphore) Queued() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.waiters {
		rank := p.priority.Current()
		if !p.hasBytes && (p.hasSlot || rank != Load) && (rank != ReadAhead || p.share.fitsAhead()) {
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
