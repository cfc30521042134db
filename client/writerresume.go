package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/client/internal/route"
	"millrace/internal/errs"
	"millrace/internal/retry"
)

// resume begins another attempt. If the cluster refuses that, or no worker has a disk for it, the draft is bound to the current one.
func (f *failover) resume(ctx context.Context) error {
	old, until := f.current.Load(), time.Now().Add(f.c.workerTimeout())
	s := &search{until: until, hopeful: !errors.Is(f.broken, errs.Unsupported)}
	if at := old.worker.Load(); at != nil && old.silent {
		s.failed = append(s.failed, *at)
	}
	f.broken = cmp.Or(f.broken, errLeft)
	old.unreachable.Store(false)
	for backoff := (retry.Backoff{}); ; {
		next, reply, err := f.tryResume(ctx, s)
		s.hopeful = s.hopeful || !errors.Is(failureOf(reply), errs.Unsupported)
		switch {
		case err == nil && len(reply.GetFailure()) == 0:
			f.current.Store(next)
			f.broken, f.saved, f.taken, f.committed = nil, reply.GetSaved(), reply.GetSaved(), reply.GetCommitted()
			if !f.committed && !f.mayBeUnrecorded() {
				f.commitAt = time.Time{}
			}
			f.c.tasks.try(func(ctx context.Context) { old.tell(ctx, api.DraftOp_DRAFT_OP_DISCARD, false) }) // else it expires
			return nil
		case err == nil && !reply.GetLost(), err != nil && !route.Retryable(err), s.round > 0 && !s.hopeful:
			f.broken, f.bound, f.gone = nil, true, err == nil && errors.Is(failureOf(reply), errs.Unknown)
			return nil
		case !backoff.Wait(ctx, nil):
			return ctx.Err()
		case time.Now().After(until):
			return old.giveUp(cmp.Or(err, failureOf(reply)))
		}
	}
}

// search is that for another primary, in rounds through all workers. The first one skips those with little space.
type search struct {
	until  time.Time
	round  int
	failed []block.WorkerID // in this one
	// hopeful is false while each worker, the current one first, has said that its durable_dir is unusable.
	hopeful bool
}

// choose returns the next worker to ask. If no other takes the draft, that is the one which it has wanted to leave.
func (f *failover) choose(ctx context.Context, s *search) (block.WorkerID, error) {
	old := f.current.Load()
	x, err := f.c.router.WorkerToResume(ctx, old.placedBy(), s.failed)
	if err != nil {
		return "", err
	}
	id := x.ID()
	if slices.Contains(s.failed, id) {
		s.round, s.failed = s.round+1, nil
		if at := old.worker.Load(); at != nil && f.c.router.IsDraining(*at) {
			id, f.stayUntil = *at, time.Now().Add(keepEvery)
		}
	}
	s.failed = append(s.failed, id)
	return id, nil
}

func (f *failover) tryResume(ctx context.Context, s *search) (*draft, *api.DraftReply, error) {
	id, err := f.choose(ctx, s)
	if err != nil {
		return nil, nil, err
	}
	next, r := f.nextAttempt(id), f.request(api.DraftOp_DRAFT_OP_RESUME, f.last.GetNumber())
	r.Ref, r.Spare = next.ref(f.saved), s.round == 0
	reply, err := next.try(ctx, r, nil, limits{until: s.until, leaves: f.mayLeave()})
	return next, reply, err
}

func (f *failover) nextAttempt(at block.WorkerID) *draft {
	f.attempts++
	old := f.current.Load()
	next := &draft{c: f.c, id: old.id, mount: old.mount, path: old.path, outgrown: old.outgrown, slot: f.slot, record: &f.record, attempt: f.attempts}
	next.worker.Store(&at)
	return next
}
