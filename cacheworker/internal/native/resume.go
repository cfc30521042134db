package native

import (
	"context"
	"errors"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/durable/diskset"
	"millrace/durable/replica"
	"millrace/durable/segment"
	"millrace/internal/errs"
	"millrace/internal/session"
)

// attemptError is a failure that another attempt of the draft need not have.
type attemptError struct{ error }

func (e attemptError) Unwrap() error { return e.error }

func endsOnlyAttempt(err error) bool {
	return errors.As(err, new(attemptError)) || errors.As(err, new(diskset.UnfitError)) || errors.As(err, new(segment.DiskError)) ||
		errors.Is(err, errLost) || errors.Is(err, replica.ErrStopping) || errors.Is(err, errUncertain) || errors.Is(err, session.ErrUncertain)
}

// explain marks an error that may stem from the end of the worker's session, or from its full disks. The caller has
// the batch to itself.
func (d *draft) explain(err error) error {
	if err != nil && d.isResumable() && d.batch.Expired() || errors.Is(err, errs.NoSpace) && d.mayHandOver() {
		return attemptError{err}
	}
	return err
}

// resume fences the earlier attempts of a draft, and begins one from its savepoint.
func (s *Service) resume(ctx context.Context, r Request, reply *api.DraftReply) error {
	if err := s.checkSpace(r); err != nil {
		return attemptError{err}
	}
	d, err := s.find(ctx, r, true)
	if err != nil {
		return attemptError{err}
	}
	found, err := s.stepDraft(ctx, readTimeout, d.step(&api.TreeDraftStep{Kind: api.TreeDraftStep_KIND_RESUME, Ref: r.GetRef()}))
	if err != nil {
		d.discard()
		if kind := errs.KindOf(err); kind == errs.Unknown || kind == errs.Invalid { // the leader has refused
			return err
		}
		return attemptError{err}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ending || d.number > 0 {
		return errLost
	}
	if at := found.GetSavepoint(); at != nil {
		d.number, d.reach, d.cut = at.GetNumber(), at.GetReach(), at.Cut //nolint:protogetter // it may be unset
	} else if d.committed = found.GetCommitted(); d.committed {
		d.number = r.GetNumber()
	}
	for _, e := range found.GetRanges() {
		d.batch.PutSaved(wire.ToExtent(e))
	}
	d.scattered = d.number > 0
	d.saved.touch()
	d.saved.number.Store(d.number)
	reply.Saved, reply.Committed = d.number, d.committed
	return nil
}

// checkSpace refuses a draft that the disks cannot take. Those that may be too full are better than none.
func (s *Service) checkSpace(r Request) error {
	space, elsewhere, ample := s.Node.Disks.Space(), s.space.elsewhere(), int64(block.MaxSegment)
	if r.Mount.GetWriteBack() && elsewhere >= spillBytes {
		ample = spillBytes
	}
	if r.GetSpare() && space.Free < ample || space.IsFull() && elsewhere > 0 {
		return errs.NoSpace
	}
	return s.Node.Disks.Check()
}

// reachesSaved reads a byte from each worker that has the only replica of some saved bytes. After a failover the leader
// may not miss that worker yet, and a commit would replace a good version by one that nobody can read.
func (d *draft) reachesSaved(ctx context.Context) bool {
	reached := make(map[string]bool)
	for span := range d.batch.Within(block.Extent{Length: block.MaxWritten}) {
		if !span.IsSaved() {
			continue
		}
		for r := d.openSaved(ctx, nil, span.Extent); r.at < r.end; r.at = r.known.GetEnd() {
			if err := r.locate(); err != nil {
				return errs.KindOf(err) == errs.Unknown || errors.Is(err, errs.Stale) // the commit gets the leader's answer
			}
			for _, e := range r.known.GetExtents() {
				all := r.known.GetPlaces()[e.GetSegment()].GetReplicas()
				if len(all) != 1 || reached[all[0].GetWorker()] {
					continue
				} else if d.openSaved(ctx, r.known, block.Extent{Offset: e.GetOffset(), Length: 1}).readAll(make([]byte, 1)) != nil {
					return false
				}
				reached[all[0].GetWorker()] = true
			}
		}
	}
	return true
}
