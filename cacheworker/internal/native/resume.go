package native

import (
	"context"
	"errors"
	"time"

	"millrace/api"
	"millrace/api/wire"
	"millrace/durable/replica"
	"millrace/internal/errs"
	"millrace/internal/session"
)

// attemptError is a failure that another attempt of the draft need not have.
type attemptError struct{ error }

func (e attemptError) Unwrap() error { return e.error }

func endsOnlyAttempt(err error) bool {
	return errors.As(err, new(attemptError)) || errors.Is(err, errLost) || errors.Is(err, replica.ErrStopping) ||
		errors.Is(err, errUncertain) || errors.Is(err, session.ErrUncertain)
}

// explain marks an error that may stem from the end of the worker's session. The caller has the batch to itself.
func (d *draft) explain(err error) error {
	if err != nil && d.isResumable() && d.batch.Expired() {
		return attemptError{err}
	}
	return err
}

// resume fences the earlier attempts of a draft, and begins one from its savepoint.
func (s *Service) resume(ctx context.Context, r Request, reply *api.DraftReply) error {
	found, err := s.stepDraft(ctx, readTimeout, r.Mount.GetId(), &api.TreeDraftStep{Kind: api.TreeDraftStep_KIND_RESUME, Ref: r.GetRef()})
	switch errs.KindOf(err) {
	case errs.Unknown, errs.Unsupported, errs.Invalid: // the leader has refused
		return err
	default:
		if err != nil {
			return attemptError{err}
		}
	}
	d, err := s.find(ctx, r, true)
	if err != nil {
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
	d.scattered, d.saved.touched = d.number > 0, time.Now()
	d.saved.number.Store(d.number)
	reply.Saved, reply.Committed = d.number, d.committed
	return nil
}
