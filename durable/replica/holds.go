package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/session"
	"millrace/internal/wait"
)

const (
	// allocated is how many segments a worker asks for at a time. It asks again when a quarter is left.
	allocated = 32
	// manyOpen is from how many open segments on only large files get their own. Each takes a descriptor
	// on all of its workers.
	manyOpen = 256
	// idlePool is after how long without a write the segments of a pool are sealed, so that they
	// can be freed.
	idlePool = 3 * time.Second
	// unconfirmedPool is after how long without a word of the leader no more segments are begun.
	// They are freed when the session expires, and nobody would delete files that are made later.
	unconfirmedPool = session.Lease * 2 / 3
)

// ErrPending says that a write still waited when its context ended. It may be repeated.
var ErrPending = errors.New("it waits")

func pending(what string) error { return fmt.Errorf("%w for %s", ErrPending, what) }

// purpose is what segments are allocated for.
type purpose struct {
	volume     uint64
	compaction bool
}

// pool is what a session holds for one purpose.
type pool struct {
	session, epoch uint64
	spare          []*api.SegmentPlaces // segments that have no file yet
	shared         *primary             // for small writes, which so share one sync; may be nil
	asking         *allocation
	refused        error // why the last allocation was put off; may be nil
	used           time.Time
	confirmed      time.Time // its session, by an allocation or a renewal
}

type allocation struct {
	done chan struct{}
	err  error
}

// holds are the segments of the worker's session.
type holds struct {
	node *Node

	mu    sync.Mutex
	pools map[purpose]*pool
	open  map[*primary]bool // whose lengths are not final
	// What the leader is to be told.
	closed []*api.TreeSynced
	toSeal []uint64
}

func (o *holds) hasManyOpen() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.open) >= manyOpen
}

// take returns a segment for a batch, which calls put: a new one of its own, or the shared one.
func (o *holds) take(ctx context.Context, use purpose, own bool) (*primary, error) {
	for {
		p, asking, err := o.tryTake(use, own) //nolint:contextcheck // an allocation outlasts the request
		if asking == nil {
			return p, err
		}
		select {
		case <-asking.done:
			if asking.err != nil {
				return nil, asking.err
			}
		case <-ctx.Done():
			return nil, err
		}
	}
}

// tryTake returns a segment, or an error. With an allocation to wait for, that is the ErrPending to
// give up with.
func (o *holds) tryTake(use purpose, own bool) (_ *primary, await *allocation, _ error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	v := o.pools[use]
	if v == nil {
		if err := o.node.Disks.Check(); err != nil {
			return nil, nil, err
		}
		v = &pool{}
		o.pools[use] = v
	}
	if v.used = time.Now(); o.outdated(v) {
		o.empty(v)
	}
	if p := v.shared; !own && p != nil && !p.retired {
		p.users++
		return p, nil, nil
	}
	if len(v.spare) <= allocated/4 && v.asking == nil {
		asking := &allocation{done: make(chan struct{})}
		if !o.node.tasks.Start(func() { o.allocate(use, v, asking) }) {
			return nil, nil, ErrStopping
		}
		v.asking = asking
	}
	switch {
	case len(v.spare) > 0:
		p, err := o.begin(use, v, own)
		return p, nil, err
	case v.refused != nil:
		return nil, v.asking, pending("a quorum of workers: " + oneLine(v.refused))
	default:
		return nil, v.asking, pending("a leader of the masters")
	}
}

func (o *holds) outdated(v *pool) bool {
	return v.session != o.node.Leader.Session() || v.epoch != o.node.peers.currentEpoch() || time.Since(v.confirmed) >= unconfirmedPool
}

// begin makes the file of the next spare segment. The lock is held.
func (o *holds) begin(use purpose, v *pool, own bool) (*primary, error) {
	next := v.spare[0]
	v.spare = v.spare[1:]
	p, err := o.node.startPrimary(next, v.session, use.compaction)
	if err != nil {
		o.toSeal = append(o.toSeal, next.GetSegment())
		return nil, err
	}
	if p.users, o.open[p] = 1, true; !own {
		v.shared = p
	}
	return p, nil
}

func (o *holds) allocate(use purpose, v *pool, asking *allocation) {
	defer close(asking.done)
	ctx, cancel := context.WithTimeout(o.node.tasks.Life, o.node.Stall)
	defer cancel()
	_ = wait.For(ctx, o.node.peers.backoff()) // the call fails then
	epoch, avoid := o.node.peers.forAllocation()
	r := request(use.volume, &api.TreeSegments{Allocate: allocated})
	r.Avoid, r.Compaction = avoid, use.compaction
	segments, holder, err := o.node.Leader.ChangeSegments(ctx, r)
	putOff := errors.Is(err, errs.Busy)
	if putOff {
		_ = wait.For(ctx, retryPause)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	switch v.asking, v.refused = nil, nil; {
	case putOff:
		v.refused = err
	case err != nil:
		asking.err = err
	default:
		if v.session != holder || v.epoch != epoch {
			o.empty(v)
		}
		v.session, v.epoch, v.confirmed, v.spare = holder, epoch, time.Now(), append(v.spare, segments...)
	}
}

// share is take for a segment that another batch has.
func (o *holds) share(p *primary) {
	o.mu.Lock()
	defer o.mu.Unlock()
	p.users++
}

// put ends a batch's use of a segment.
func (o *holds) put(p *primary) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if p.users--; p.users == 0 && p.reported {
		o.toSeal = append(o.toSeal, p.id)
	}
}

// retire has a segment take no more bytes. It is sealed when it is closed and its last batch has ended.
func (o *holds) retire(p *primary) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.retireLocked(p)
}

func (o *holds) retireLocked(p *primary) {
	if p != nil && !p.retired {
		p.retired = true
		p.end(p.users > 0)
	}
}

// retireAll retires the open segments, and returns them.
func (o *holds) retireAll() (all []*primary) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for p := range o.open {
		o.retireLocked(p)
		all = append(all, p)
	}
	return all
}

// noteClosed is called once for each segment, when its lengths are final.
func (o *holds) noteClosed(p *primary) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.open, p)
	o.closed = append(o.closed, p.report())
	if p.reported = true; p.users == 0 {
		o.toSeal = append(o.toSeal, p.id)
	}
}

// empty gives up all segments of a pool. The lock is held.
func (o *holds) empty(v *pool) {
	o.retireLocked(v.shared)
	for _, s := range v.spare {
		o.toSeal = append(o.toSeal, s.GetSegment())
	}
	v.spare, v.shared = nil, nil
}

// retireStale, after a renewal, gives up the segments that are idle, or would be placed differently now.
func (o *holds) retireStale() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for use, v := range o.pools {
		if v.confirmed = time.Now(); v.asking == nil && (time.Since(v.used) >= idlePool || o.outdated(v)) {
			o.empty(v)
			delete(o.pools, use)
		}
	}
}

// takeChange returns what the leader is to be told. If that fails, the caller puts it back.
func (o *holds) takeChange() *api.TreeSegments {
	o.mu.Lock()
	defer o.mu.Unlock()
	change := &api.TreeSegments{Synced: o.closed, Seal: o.toSeal}
	o.closed, o.toSeal = nil, nil
	return change
}

func (o *holds) putBack(change *api.TreeSegments) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed, o.toSeal = append(o.closed, change.GetSynced()...), append(o.toSeal, change.GetSeal()...)
}
