package route

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/breaker"
	"millrace/internal/errs"
)

const (
	// probeFor is how long a slow worker may take to say hello, and how often it is probed.
	probeFor = time.Second
)

// workers holds the connections to all workers.
type workers struct {
	cfg    *Config
	tokens *tokens

	mu     sync.Mutex
	byID   map[block.WorkerID]*Worker
	closed bool
}

func newWorkers(cfg *Config) *workers {
	secure := func() bool { return !cfg.Passive && cfg.Security.On() }
	return &workers{cfg: cfg, tokens: newTokens(secure), byID: make(map[block.WorkerID]*Worker)}
}

// Worker is one worker at one set of addresses, with the connections to it.
type Worker struct {
	member

	slots []*slot
	next  atomic.Uint32
	// writing are separate connections, so that no read waits behind a write.
	writing []*slot
	ahead   atomic.Int64 // by how many ms its clock is ahead of ours, at least

	breaker breaker.Breaker
	history history
	probed  atomic.Int64 // when it was last probed, by the router's clock
	mute    atomic.Bool  // it failed that probe, and has not answered since
}

// get returns the worker that m describes.
func (w *workers) get(m *member) (*Worker, error) {
	w.mu.Lock()
	if w.closed {
		w.mu.Unlock()
		return nil, errs.E(errs.Canceled, "", "", errors.New("the client is closed"))
	}
	old := w.byID[m.id]
	if old != nil && old.sameAddresses(m) {
		w.mu.Unlock()
		return old, nil
	}
	fresh := &Worker{member: *m, slots: make([]*slot, w.cfg.TCPConnections)}
	if w.local(m) {
		fresh.slots = make([]*slot, w.cfg.UnixConnections)
	}
	for i := range fresh.slots {
		fresh.slots[i] = &slot{turn: make(chan struct{}, 1)}
		fresh.writing = append(fresh.writing, &slot{turn: make(chan struct{}, 1)})
	}
	w.byID[m.id] = fresh
	w.mu.Unlock()
	if old != nil {
		old.close()
	}
	return fresh, nil
}

func (w *Worker) sameAddresses(m *member) bool {
	return w.data == m.data && w.unix == m.unix && w.bootID == m.bootID
}

// local reports whether m is on this host and its socket is visible. Equal boot IDs are
// not enough, since containers share them.
func (w *workers) local(m *member) bool {
	if !w.sameHost(m) {
		return false
	}
	info, err := os.Stat(m.unix)
	return err == nil && info.Mode()&os.ModeSocket != 0
}

// sameHost reports whether m says that it is on this host.
func (w *workers) sameHost(m *member) bool {
	return m.unix != "" && w.cfg.HostID != "" && m.bootID == w.cfg.HostID
}

// keep closes the connections to workers that are no longer members.
func (w *workers) keep(m *membership) {
	w.mu.Lock()
	var gone []*Worker
	for id, x := range w.byID {
		if _, ok := m.members[id]; !ok {
			gone = append(gone, x)
			delete(w.byID, id)
		}
	}
	w.mu.Unlock()
	for _, x := range gone {
		x.close()
	}
}

func (w *workers) close() {
	w.mu.Lock()
	w.closed = true
	all := w.byID
	w.byID = make(map[block.WorkerID]*Worker)
	w.mu.Unlock()
	for _, x := range all {
		x.close()
	}
}

// find returns a worker that was used before, or nil.
func (w *workers) find(id block.WorkerID) *Worker {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.byID[id]
}

// tripped reports whether the worker's circuit breaker is open.
func (w *workers) tripped(id block.WorkerID) bool {
	x := w.find(id)
	return x != nil && x.breaker.IsOpen()
}

// silent reports whether the worker failed its last probe and has not answered since.
func (w *workers) silent(id block.WorkerID) bool {
	x := w.find(id)
	return x != nil && x.mute.Load()
}

// worthTrying reports whether the worker's circuit breaker lets a read through.
func (w *workers) worthTrying(id block.WorkerID) bool {
	x := w.find(id)
	return x == nil || x.breaker.Allow()
}

// probe checks on a new connection whether a worker is alive: one that does not even say
// hello will not answer its requests either.
func (w *workers) probe(ctx context.Context, x *Worker) {
	within, cancel := context.WithTimeout(ctx, probeFor)
	defer cancel()
	c, err := w.dial(within, &x.member)
	switch {
	case err == nil:
		_ = c.Close() // it waits for its goroutine
		x.mute.Store(false)
	case ctx.Err() == nil:
		x.mute.Store(true)
		x.breaker.Failed()
	}
}

func (w *Worker) close() {
	for _, s := range slices.Concat(w.slots, w.writing) {
		s.close()
	}
}

// readAt reads from the worker x, on one of its connections.
func (w *workers) readAt(ctx context.Context, x *Worker, t *block.Ticket, r *Piece, o blockio.ReadOptions) error {
	s, cost := x.readSlot(), int64(max(len(r.Buf), minReadCost))
	s.inFlight.Add(cost)
	defer s.inFlight.Add(-cost)
	err := w.tokens.withRenewal(ctx, func() error {
		began := time.Now()
		c, err := s.get(ctx, w, &x.member)
		if err != nil {
			return err
		}
		if r.Worker == x.id && c.hasFD {
			r.InPlace, err = c.readInPlace(ctx, t, r, o)
		} else {
			err = c.readAt(ctx, t, r.Buf, r.Offset, o)
		}
		if err == nil {
			x.history.note(len(r.Buf), time.Since(began))
		}
		return err
	})
	if (o.Optional || o.MayCopy) && (errors.Is(err, errs.NoSpace) || errors.Is(err, errDeclined)) {
		x.record(ctx, nil)
		return errDeclined
	}
	x.record(ctx, err)
	return err
}

// record enters the outcome of a request in the worker's circuit breaker.
func (w *Worker) record(ctx context.Context, err error) {
	switch {
	case err == nil:
		w.breaker.Answered()
		if w.mute.Load() {
			w.mute.Store(false)
		}
	case Retryable(err) && ctx.Err() == nil || errs.KindOf(err) == errs.Timeout:
		w.breaker.Failed()
	}
}

// dial connects to a worker: through its socket if it is on this host.
func (w *workers) dial(ctx context.Context, m *member) (*dataConn, error) {
	cfg := blockio.DefaultClientConfig()
	cfg.BootID, cfg.Peer, cfg.Security = w.cfg.HostID, m.data, w.cfg.Security
	sent := w.tokens.get(ctx)
	cfg.Token = sent.bytes()
	var c *blockio.Conn
	var err error
	if w.local(m) {
		c, err = blockio.Dial(ctx, "unix", m.unix, cfg)
	}
	if c == nil && errs.KindOf(err) != errs.Permission { // its socket may be out of reach, as from a container
		c, err = blockio.Dial(ctx, "tcp", m.data, cfg)
	}
	if e, ok := errors.AsType[*errs.Error](err); ok && e.Kind == errs.Unavailable {
		return nil, e.WithHint("is the worker running? millrace status tells")
	}
	if err != nil {
		return nil, rejected(err)
	}
	if id := c.Hello().WorkerID; id != m.id {
		_ = c.Close() // the error below says more
		return nil, errs.E(errs.Unavailable, "connect to", m.data, fmt.Errorf("worker %s answers, not %s", id, m.id))
	}
	d := newDataConn(c, w.cfg.IdleHandles)
	d.write, d.describe, d.prefetch = c.Write, c.Describe, c.Prefetch
	d.hasFD = c.Hello().Features&blockio.FeatureFD != 0
	if c.Hello().Features&blockio.FeaturePass != 0 {
		d.sent.send, d.sent.turn = c.ShowPass, make(chan struct{}, 1)
		d.sent.last.Store(sent)
	}
	return d, nil
}

// Retryable reports whether a request may succeed at another worker, or later.
func Retryable(err error) bool {
	switch errs.KindOf(err) {
	case errs.Unavailable, errs.Timeout, errs.Canceled, errs.Throttled, errs.Corrupt, errs.NoSpace, errs.Busy, errs.Internal, errs.Unknown:
		return true
	default:
		return errors.Is(err, errRejected) || errors.Is(err, errDeclined)
	}
}
