package route

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"millrace/block"
	"millrace/internal/errs"
)

var (
	// errOutrun ends a read whose bytes another worker brought.
	errOutrun = errs.E(errs.Canceled, "", "", errors.New("another worker was faster"))
	// errSilent ends a read of a worker that is silent when the others have failed.
	errSilent = errs.E(errs.Canceled, "", "", errors.New("it does not answer"))
)

// silentAfter is how long a read waits for a worker that was found silent. It is longer
// than a new probe takes.
const silentAfter = 2 * maxHedgeDelay

// maxRivals bounds the hedged requests of one read, each of which costs a buffer.
const maxRivals = 8

// hedge watches a read at one worker. If that is slow, it sends the same read to another
// worker, with a buffer of its own, and to a third if that is slow too. The first answer
// cancels the rest. A read that is not slow costs only a timer.
type hedge struct {
	read   hedgedRead
	until  time.Time
	delay  time.Duration
	timer  *time.Timer        // calls late
	cancel context.CancelFunc // of the first request

	mu        sync.Mutex
	over      bool  // the read has ended: nothing begins any more
	failed    bool  // at the first worker, and the rivals are waited for
	abandoned error // why the first request was canceled
	rivals    []*rival
	inFlight  int // of the rivals
}

// hedgedRead is a read of part of a block.
type hedgedRead struct {
	f   *Reader
	t   *block.Ticket
	key block.Key
	p   []byte
	off int64

	from  *Worker
	began time.Time
}

// rival is a hedged request: the same read at another worker.
type rival struct {
	hedgedRead

	id     block.WorkerID
	cancel context.CancelFunc
	done   chan struct{} // closed when it has ended
	err    error
}

// startHedge begins to watch a read. cancel cancels its first request.
func startHedge(ctx context.Context, cancel context.CancelFunc, v hedgedRead, until time.Time) *hedge {
	h := &hedge{read: v, until: until, delay: v.from.history.hedgeDelay(len(v.p)), cancel: cancel}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.timer = time.AfterFunc(max(h.delay, v.f.router.cfg.HedgeThreshold), func() { h.late(ctx) })
	return h
}

// abandon cancels the first request. The lock is held.
func (h *hedge) abandon(why error) {
	h.abandoned = cmp.Or(h.abandoned, why)
	h.cancel()
}

// late is called when no worker has answered in time. It sends the next hedged request.
func (h *hedge) late(ctx context.Context) {
	h.mu.Lock()
	if h.over {
		h.mu.Unlock()
		return
	}
	r := h.read.f.router
	to, m, overdrawn := h.next()
	if to == nil {
		if len(h.rivals) > 0 && h.inFlight == 0 && time.Since(h.read.began) >= silentAfter && r.workers.silent(h.read.from.id) {
			h.abandon(errSilent) // the others may do better when they are asked anew
		}
		h.probe()
		h.delay = min(2*h.delay, probeFor/2) // a circuit breaker may be open by then
		h.timer.Reset(h.delay)
		h.mu.Unlock()
		return
	}
	r.hedgesBegun.Add(1)
	ctx, cancel := context.WithDeadline(ctx, h.until)
	defer cancel()
	v := &rival{hedgedRead: h.read, id: to.id, cancel: cancel, done: make(chan struct{})}
	v.p, v.began = make([]byte, len(h.read.p)), time.Now()
	h.rivals = append(h.rivals, v)
	h.inFlight++
	h.delay = defaultHedgeDelay
	if x := r.workers.find(to.id); x != nil {
		h.delay = x.history.hedgeDelay(len(v.p))
	}
	h.timer.Reset(h.delay)
	h.mu.Unlock()

	if v.from, v.err = r.workers.get(to); v.err == nil {
		v.err = r.workers.readAt(ctx, v.from, v.t, &Piece{Offset: v.off, Buf: v.p}, v.f.readOptions(m, to, false))
	}
	h.mu.Lock()
	h.inFlight--
	switch {
	case v.err == nil, h.failed && h.inFlight == 0:
		h.abandon(errOutrun)
	case !h.over:
		h.timer.Reset(0) // it has failed: ask the next one
	}
	h.mu.Unlock()
	if overdrawn {
		r.hedges.repay()
	}
	close(v.done)
}

// next returns the worker for the next hedged request; nil if none is likely to do better.
// The lock is held.
//
// The hedge is free if the last worker is not expected to answer. If one is silent, it is
// free too, and may go beyond Config.Owners and to an unhealthy worker. The same goes after
// maxHedgeDelay, but then the budget is overdrawn.
func (h *hedge) next() (to *member, _ *membership, overdrawn bool) {
	r := h.read.f.router
	m, _ := r.members.now()
	if m == nil || len(h.rivals) == maxRivals || len(h.rivals) == 0 && h.read.isPatient(m) {
		return nil, nil, false
	}
	n, silent := r.cfg.Owners, r.workers.silent(h.read.from.id)
	for _, v := range h.rivals {
		silent = silent || r.workers.silent(v.id)
	}
	further := n + 1 + len(h.rivals)
	if silent {
		n = further
	}
	last, began := h.last()
	to = h.another(m, n)
	if to != nil && (silent || r.expected(m, to.id) && (!r.expected(m, last) || r.hedges.spend())) {
		return to, m, false
	}
	if time.Since(began) < maxHedgeDelay {
		return nil, nil, false
	}
	if to = h.another(m, further); to == nil || !r.hedges.overdraw() {
		return nil, nil, false
	}
	return to, m, true
}

// another returns the best of a block's first n owners that was not asked yet;
// nil if all were. The lock is held.
func (h *hedge) another(m *membership, n int) *member {
	r := h.read.f.router
	owners := h.read.f.owners(m, h.read.key, n, r.workers.tripped)
	i := slices.IndexFunc(owners, func(w member) bool { return !h.asked(w.id) })
	if i == 1 && len(owners) > 2 && owners[0].replica && r.expected(m, owners[2].id) {
		i = 2 // the replica may itself be waiting for the owner
	}
	if i < 0 {
		return nil
	}
	return &owners[i]
}

// last returns the worker that was asked last, and when.
func (h *hedge) last() (id block.WorkerID, began time.Time) {
	if n := len(h.rivals); n > 0 {
		return h.rivals[n-1].id, h.rivals[n-1].began
	}
	return h.read.from.id, h.read.began
}

// probe probes the workers that have not answered yet. The lock is held.
func (h *hedge) probe() {
	r := h.read.f.router
	if !h.failed {
		r.probe(h.read.from.id)
	}
	for _, v := range h.rivals {
		select {
		case <-v.done:
		default:
			r.probe(v.id)
		}
	}
}

func (h *hedge) asked(id block.WorkerID) bool {
	return h.read.from.id == id || slices.ContainsFunc(h.rivals, func(v *rival) bool { return v.id == id })
}

// expected reports whether a worker is expected to answer: the masters call it healthy, and
// its circuit breaker is closed.
func (r *Router) expected(m *membership, id block.WorkerID) bool {
	w, ok := m.members[id]
	return ok && w.healthy() && !r.workers.tripped(id)
}

// probe probes a worker in the background, unless that was done recently.
func (r *Router) probe(id block.WorkerID) {
	x, now := r.workers.find(id), r.clock.now()
	if x == nil {
		return
	}
	last := x.probed.Load()
	if now-last < int64(probeFor) || !x.probed.CompareAndSwap(last, now) {
		return
	}
	if !r.deps.Background(func(ctx context.Context) { r.workers.probe(ctx, x) }) {
		x.probed.Store(last)
	}
}

// finish ends the hedging of a read whose first request returned err. It returns nil if any
// request has filled the buffer.
func (h *hedge) finish(attempt context.Context, err error) error {
	h.mu.Lock()
	if err != nil && h.inFlight > 0 {
		h.failed = true
		h.mu.Unlock()
		<-attempt.Done() // a rival has won, all have failed, or the time is up
		h.mu.Lock()
	}
	h.over = true
	h.timer.Stop()
	if h.abandoned != nil && errors.Is(err, context.Canceled) {
		err = h.abandoned
	}
	first, rivals := h.read, h.rivals
	h.mu.Unlock()
	var won *rival
	for _, v := range rivals {
		v.cancel()
	}
	for _, v := range rivals {
		<-v.done
		if won == nil && v.err == nil {
			won = v
		}
	}
	if err == nil || won == nil {
		return err
	}
	copy(first.p, won.p)
	if errors.Is(err, context.Canceled) {
		first.lost()
	}
	for _, v := range rivals[:slices.Index(rivals, won)] {
		if errors.Is(v.err, context.Canceled) {
			v.lost()
		}
	}
	first.f.router.hedgesWon.Add(1)
	return nil
}

// loss is a read that a hedged request has outrun.
type loss struct {
	by  *Worker
	off int64
	at  time.Time
}

// lost notes that a worker that was asked later answered sooner. Neighboring reads that waited
// together count once for its circuit breaker: one slow request to the under-store holds up all of them.
func (v *hedgedRead) lost() {
	now, last := time.Now(), v.f.lastLoss.Load()
	counted := last != nil && last.by == v.from && v.began.Before(last.at) && max(v.off-last.off, last.off-v.off) < PieceSize
	if !counted && v.f.lastLoss.CompareAndSwap(last, &loss{v.from, v.off, now}) {
		v.from.breaker.LostHedge()
	}
	v.from.history.note(len(v.p), now.Sub(v.began))
}
