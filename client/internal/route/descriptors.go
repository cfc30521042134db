package route

import (
	"context"
	"errors"
	"os"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
)

// The requests behind short-circuit reads. They go to workers of this host only.

// errNoDescriptors is for a connection that cannot pass descriptors: the worker's socket is
// not visible from here, or the worker does not trust this user.
var errNoDescriptors = errors.New("it passes no descriptors to this process")

var errNoLocalWorker = errs.E(errs.Unsupported, "", "", errors.New("no worker of this host with a visible socket caches it"))

// ServedBy returns the worker that reads try first, if it is on this host; else "".
func (f *Reader) ServedBy() block.WorkerID {
	if c := f.choice.Load(); c != nil && c.to != nil && f.router.workers.sameHost(c.to) {
		return c.to.id
	}
	return ""
}

// NotLocal returns why asking for the file's descriptor is useless, or nil. It never waits.
func (f *Reader) NotLocal() error {
	if m, _ := f.router.members.now(); m != nil && !m.hosts[f.router.cfg.HostID] {
		return errNoLocalWorker
	}
	return nil
}

// holders returns the workers that may have the whole file.
func (f *Reader) holders(m *membership) []member {
	key, n := block.Key{File: f.id}, f.router.cfg.Owners
	return m.owners(key, f.size, max(n, m.servers(key, f.size)), never, f.mayKeepReplica(m))
}

// LocalOwner returns the first owner of the file that is on this host. It is "" if there is
// none, or if the ticket has expired.
func (f *Reader) LocalOwner(ctx context.Context) (block.WorkerID, error) {
	m, _, err := f.router.members.wait(ctx)
	if err != nil || Expired(f.Ticket(), time.Now()) {
		return "", err
	}
	owners := f.holders(m)
	for i := range owners {
		if f.router.workers.sameHost(&owners[i]) {
			return owners[i].id, nil
		}
	}
	return "", nil
}

// Descriptor asks the owners on this host for the descriptor of the cached file, and says
// which one answered. Only the first of all owners honors o.Fill: the others cache the file
// only when that one fails, and a replica is filled by reads.
func (f *Reader) Descriptor(ctx context.Context, until time.Time, o blockio.DescriptorOptions) (block.WorkerID, blockio.Passed) {
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	t, err := f.validTicket(ctx)
	if err != nil {
		return "", blockio.Passed{Err: err}
	}
	m, _, err := f.router.members.wait(ctx)
	if err != nil {
		return "", blockio.Passed{Err: err}
	}
	owners := f.holders(m)
	for i := range owners {
		w := &owners[i]
		if !f.router.workers.sameHost(w) {
			continue
		}
		o.Fill = o.Fill && i == 0 && !w.replica
		o.Optional = w.replica && f.choice.Load() == nil // saves the first read a request
		p := blockio.Passed{Err: errs.NoSpace}
		if !o.Optional || !f.router.bypass.skips(t) {
			if p = f.router.workers.descriptor(ctx, w, t, o); o.Optional {
				f.router.bypass.note(t, p.Err)
			}
		}
		if o.Optional && errors.Is(p.Err, errs.NoSpace) {
			f.avoidKeeper()
			p.Err = errDeclined
		}
		if !errors.Is(p.Err, errNoDescriptors) {
			return w.id, p
		}
	}
	return "", blockio.Passed{Err: errNoLocalWorker}
}

// descriptor asks one worker. A refusal does not count against its circuit breaker.
func (w *workers) descriptor(ctx context.Context, m *member, t *block.Ticket, o blockio.DescriptorOptions) (p blockio.Passed) {
	x, err := w.get(m)
	if err != nil {
		return blockio.Passed{Err: err}
	}
	p.Err = w.tokens.withRenewal(ctx, func() error {
		c, err := x.nextSlot().get(ctx, w, m)
		if err != nil {
			x.record(ctx, err)
			return err
		}
		if !c.hasFD {
			return errs.E(errs.Unsupported, "", "", errNoDescriptors)
		}
		p = c.OpenDescriptors(ctx, []*block.Ticket{t}, o)[0]
		return p.Err
	})
	return p
}

// PartialDescriptor asks a worker for the file that it is still filling. Reads that carry
// the mark are told which bytes are there.
func (f *Reader) PartialDescriptor(ctx context.Context, id block.WorkerID) (file *os.File, base int64, mark uint64, err error) {
	x, err := f.router.Worker(ctx, id)
	if err != nil {
		return nil, 0, 0, err
	}
	t := f.Ticket()
	c, err := x.readSlot().get(ctx, f.router.workers, &x.member)
	if err != nil {
		return nil, 0, 0, err
	}
	if !c.hasFD {
		return nil, 0, 0, errs.E(errs.Unsupported, "", "", errNoDescriptors)
	}
	h, err := c.acquire(ctx, t, nil)
	if err != nil {
		return nil, 0, 0, err
	}
	defer c.release(h)
	return c.PartialDescriptor(ctx, h.id)
}

// Descriptors asks a worker for the descriptors of many files at once, and has none of them
// fetched. It reports false if the worker cannot be asked that.
func (r *Router) Descriptors(ctx context.Context, id block.WorkerID, tickets []*block.Ticket, p blockio.Priority) ([]blockio.Passed, bool) {
	x, err := r.Worker(ctx, id)
	if err != nil {
		return nil, false
	}
	c, err := x.nextSlot().get(ctx, r.workers, &x.member)
	if err != nil {
		x.record(ctx, err)
		return nil, false
	}
	if !c.hasFD {
		return nil, false
	}
	return c.OpenDescriptors(ctx, tickets, blockio.DescriptorOptions{Priority: p}), true
}

// Touch tells a worker which files were read through descriptors.
func (r *Router) Touch(ctx context.Context, id block.WorkerID, touches []blockio.Touch) error {
	c, err := r.workers.first(ctx, id)
	if err != nil {
		return err
	}
	return c.Touch(ctx, touches)
}

// Recalls asks a worker which descriptors it wants back.
func (r *Router) Recalls(ctx context.Context, id block.WorkerID, since uint64) (blockio.Recalls, error) {
	c, err := r.workers.first(ctx, id)
	if err != nil {
		return blockio.Recalls{}, err
	}
	return c.Recalls(ctx, since)
}

// first returns the first connection to a worker that is still a member.
func (w *workers) first(ctx context.Context, id block.WorkerID) (*dataConn, error) {
	x := w.find(id)
	if x == nil {
		return nil, errs.E(errs.Unavailable, "", "", errors.New("it has left"))
	}
	return x.slots[0].get(ctx, w, &x.member)
}
