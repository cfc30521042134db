package route

import (
	"context"
	"slices"
	"sync"
	"time"

	"millrace/block"
	"millrace/blockio"
)

// prefetchTimeout bounds one request of hints. A worker answers at once unless its backlog is full.
const prefetchTimeout = 2 * time.Second

type prefetchFunc func(ctx context.Context, tickets []*block.Ticket, o blockio.PrefetchOptions) error

// Prefetch asks the owners of files to fetch their beginnings, and returns when all have answered or
// timed out. A hint is not retried, and a slow worker does not delay those of others.
func (r *Router) Prefetch(ctx context.Context, files []*Reader, o blockio.PrefetchOptions) {
	byOwner := make(map[member][]*block.Ticket)
	for _, f := range files {
		if w, ok := f.firstWorker(false); ok && !f.Ticket().Unsettled && !Expired(f.Ticket(), time.Now()) {
			byOwner[w] = append(byOwner[w], f.Ticket())
		}
	}
	var sending sync.WaitGroup
	defer sending.Wait()
	for w, tickets := range byOwner {
		sending.Go(func() {
			for some := range slices.Chunk(tickets, blockio.MaxDescriptors) {
				if err := r.workers.prefetch(ctx, prefetchTimeout, &w, some, o); err != nil {
					r.deps.Log.DebugContext(ctx, "prefetch", "worker", w.id, "error", err)
					return
				}
			}
		})
	}
}

// prefetch sends one request. Its outcome does not count for the circuit breaker, since a healthy
// worker may hold it back.
func (w *workers) prefetch(ctx context.Context, timeout time.Duration, m *member, tickets []*block.Ticket, o blockio.PrefetchOptions) error {
	x, err := w.get(m)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c, err := x.nextSlot().get(ctx, w, m)
	if err != nil {
		return err
	}
	return c.prefetch(ctx, tickets, o)
}

// fetchStep is how many bytes of a file Fetch asks for at a time.
const fetchStep = 32 << 20

// Fetch has the owners cache the whole file, and waits for that. Where one fails, the next is asked.
func (f *Reader) Fetch(ctx context.Context) error {
	r, geo := f.router, f.Ticket().Geometry()
	for off := int64(0); off < f.size; {
		t, err := f.validTicket(ctx)
		if err != nil || t.Unsettled {
			return err
		}
		m, _, err := r.members.wait(ctx)
		if err != nil {
			return err
		}
		index := geo.BlockOf(off)
		o := blockio.PrefetchOptions{Offset: off, Length: min(fetchStep, geo.Block(index).End()-off), Priority: blockio.PriorityRead}
		for _, w := range m.owners(block.Key{File: f.id, Index: uint32(index)}, f.size, r.cfg.Owners, r.workers.tripped, false) {
			if err = r.workers.prefetch(ctx, r.cfg.ReadTimeout, &w, []*block.Ticket{t}, o); err == nil || !Retryable(err) {
				break
			}
		}
		if err != nil {
			return err
		}
		off += o.Length
	}
	return nil
}

// IsOwnedHere reports whether a worker of this host fetches the file's beginning from the under-store.
func (f *Reader) IsOwnedHere() bool {
	w, ok := f.firstWorker(false)
	return ok && w.here
}

// firstWorker returns the first healthy owner of the file's beginning. With replica, a worker of this
// host comes before it if reads go through that.
func (f *Reader) firstWorker(replica bool) (_ member, ok bool) {
	m, _ := f.router.members.now()
	if m == nil {
		return member{}, false
	}
	owners := m.owners(block.Key{File: f.id}, f.size, f.router.cfg.Owners, f.router.workers.tripped, replica && f.mayKeepReplica(m))
	if len(owners) == 0 {
		return member{}, false
	}
	return owners[0], true
}
