package route

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"millrace/block"
	"millrace/internal/errs"
)

// WriteFunc sends one write request, and returns the answer in buf.
type WriteFunc func(ctx context.Context, head, data, buf []byte) ([]byte, error)

// WorkerToWrite returns the worker for a new draft: one of this host, or else the owner
// of id.
func (r *Router) WorkerToWrite(ctx context.Context, id block.FileID) (*Worker, error) {
	m, _, err := r.members.wait(ctx)
	if err != nil {
		return nil, err
	}
	avoid := func(w block.WorkerID) bool { return m.lacksDisk(w) || r.workers.tripped(w) }
	owners := m.owners(block.Key{File: id}, 0, r.cfg.Owners, avoid, true)
	if len(owners) == 0 {
		return nil, errs.E(errs.Unavailable, "", "", errors.New("the cluster has no worker"))
	}
	return r.workers.get(&owners[0])
}

// WorkerToResume is WorkerToWrite, and takes some workers last.
func (r *Router) WorkerToResume(ctx context.Context, id block.FileID, failed []block.WorkerID) (*Worker, error) {
	m, _, err := r.members.wait(ctx)
	if err != nil {
		return nil, err
	}
	avoid := func(w block.WorkerID) bool { return m.lacksDisk(w) || slices.Contains(failed, w) }
	if owners := m.owners(block.Key{File: id}, 0, len(m.placement.Workers), avoid, true); len(owners) > 0 {
		return r.workers.get(&owners[0])
	}
	return r.WorkerToWrite(ctx, id)
}

// ShouldLeave reports whether a worker drains, is silent or has a bad disk, and another could take its drafts.
func (r *Router) ShouldLeave(id block.WorkerID) bool {
	m, _ := r.members.now()
	return m != nil && !m.takesDrafts(id) && r.HasOther(id)
}

// IsDraining reports whether a worker drains, and is up.
func (r *Router) IsDraining(id block.WorkerID) bool {
	m, _ := r.members.now()
	return m != nil && m.members[id].state == "draining"
}

// HasOther reports whether the masters know another worker that takes drafts.
func (r *Router) HasOther(id block.WorkerID) bool {
	m, _ := r.members.now()
	return m != nil && slices.ContainsFunc(m.placement.Workers, func(w block.PlacedWorker) bool { return w.ID != id && m.takesDrafts(w.ID) })
}

// Write runs request on a write connection to x: always the same one for the same stream.
// A request that is refused is run once more, with a new access token.
func (r *Router) Write(ctx context.Context, x *Worker, stream byte, request func(WriteFunc) error) error {
	err := r.workers.tokens.withRenewal(ctx, func() error {
		c, err := x.writing[int(stream)%len(x.writing)].get(ctx, r.workers, &x.member)
		if err != nil || ctx.Err() != nil {
			return cmp.Or(err, ctx.Err())
		}
		return request(c.write)
	})
	x.record(ctx, err)
	return err
}

// ID returns the worker's ID.
func (w *Worker) ID() block.WorkerID { return w.id }

// SawClock records the time that the worker has just reported, in Unix ms.
func (w *Worker) SawClock(ms int64) { w.ahead.Store(ms - time.Now().UnixMilli()) }

// ClockAt returns what the worker's clock shows at least when ours shows t, in Unix ms.
func (w *Worker) ClockAt(t time.Time) int64 { return t.UnixMilli() + w.ahead.Load() }
