package native

import (
	"context"
	"sync"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/durable/segment"
)

const (
	// allocated is how many segments a worker asks for at a time. It asks again when a quarter is left.
	allocated = 32
	// idleVolume is after how long without a write the segments of a volume are sealed, so that
	// they can be freed.
	idleVolume = 3 * time.Second
)

// held is a segment that this worker appends to, or has uncommitted bytes in.
type held struct {
	*segment.Writer

	session uint64
	closed  chan struct{} // when it is retired, synced and closed

	appending sync.Mutex
	ended     bool // guarded by appending

	users   int // drafts; guarded by holds.mu, as is the next
	retired bool
}

func (h *held) append(inode uint64, p []byte) (block.Span, error) {
	h.appending.Lock()
	defer h.appending.Unlock()
	if h.ended {
		return block.Span{}, segment.ErrFull
	}
	return h.Append(inode, p)
}

// volume is what a session holds in one native under-store.
type volume struct {
	session uint64
	spare   []uint64 // segments that have no file yet
	shared  *held    // for small writes, which so share one sync; may be nil
	asking  *allocation
	used    time.Time
}

type allocation struct {
	done chan struct{}
	err  error
}

// holds are the segments of the worker's session.
type holds struct {
	s *Service

	mu      sync.Mutex
	volumes map[uint64]*volume
	unused  []uint64 // to be sealed
}

// take returns a segment for a draft, which calls put: a new one of its own, or the shared one.
func (o *holds) take(ctx context.Context, volume uint64, own bool) (*held, error) {
	for {
		h, asking, err := o.tryTake(volume, own) //nolint:contextcheck // an allocation outlasts the request
		if asking == nil {
			return h, err
		}
		select {
		case <-asking.done:
			if asking.err != nil {
				return nil, asking.err
			}
		case <-ctx.Done():
			return nil, errPending
		}
	}
}

func (o *holds) tryTake(id uint64, own bool) (_ *held, await *allocation, _ error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	v := o.volumes[id]
	if v == nil {
		if err := o.s.CheckDisk(); err != nil {
			return nil, nil, err
		}
		v = &volume{}
		o.volumes[id] = v
	}
	if v.used = time.Now(); v.session != o.s.session.Current() {
		o.empty(v)
	}
	if h := v.shared; !own && h != nil && !h.retired {
		h.users++
		return h, nil, nil
	}
	if len(v.spare) <= allocated/4 && v.asking == nil {
		asking := &allocation{done: make(chan struct{})}
		v.asking = asking
		if !o.s.start(func() { o.allocate(id, v, asking) }) {
			return nil, nil, errStopping
		}
	}
	if len(v.spare) == 0 {
		return nil, v.asking, nil
	}
	next := v.spare[0]
	v.spare = v.spare[1:]
	w, err := o.s.Segments.Create(next)
	if err != nil {
		o.unused = append(o.unused, next)
		return nil, nil, err
	}
	h := &held{Writer: w, session: v.session, closed: make(chan struct{}), users: 1}
	if !own {
		v.shared = h
	}
	return h, nil, nil
}

func (o *holds) allocate(id uint64, v *volume, asking *allocation) {
	defer close(asking.done)
	ctx, cancel := context.WithTimeout(o.s.life, o.s.Stall)
	defer cancel()
	first, holder, err := o.s.changeSegments(ctx, id, &api.TreeSegments{Allocate: allocated})
	o.mu.Lock()
	defer o.mu.Unlock()
	if v.asking, asking.err = nil, err; err != nil {
		return
	}
	if v.session != holder {
		o.empty(v)
		v.session = holder
	}
	for i := range uint64(allocated) {
		v.spare = append(v.spare, first+i)
	}
}

// put ends a draft's use of a segment.
func (o *holds) put(h *held) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if h.users--; h.users == 0 && h.retired {
		o.unused = append(o.unused, h.ID())
	}
}

// retire has a segment take no more bytes. It is sealed when its last draft has ended.
func (o *holds) retire(h *held) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.retireLocked(h)
}

func (o *holds) retireLocked(h *held) {
	if h == nil || h.retired {
		return
	}
	needed := h.users > 0
	if h.retired = true; !needed {
		o.unused = append(o.unused, h.ID())
	}
	end := func() {
		defer close(h.closed)
		h.appending.Lock()
		h.ended = true
		h.appending.Unlock()
		if needed && o.s.life.Err() == nil {
			_ = h.Sync() // a commit asks again
		}
		h.Close()
	}
	if !o.s.start(end) {
		end()
	}
}

// empty gives up all segments of a volume. The lock is held.
func (o *holds) empty(v *volume) {
	o.retireLocked(v.shared)
	o.unused = append(o.unused, v.spare...)
	v.spare, v.shared = nil, nil
}

func (o *holds) retireIdle(after time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for id, v := range o.volumes {
		if v.asking == nil && time.Since(v.used) >= after {
			o.empty(v)
			delete(o.volumes, id)
		}
	}
}

func (o *holds) takeUnused() (ids []uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	ids, o.unused = o.unused, nil
	return ids
}

func (o *holds) addUnused(ids ...uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.unused = append(o.unused, ids...)
}
