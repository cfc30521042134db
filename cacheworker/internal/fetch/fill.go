package fetch

import (
	"context"
	"errors"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/origin"
	"millrace/internal/errs"
	"millrace/internal/tracing"
	"millrace/tier"
)

// fill reads a fetch's pages from the origins into the tier.
func (f *Fetcher) fill(ctx context.Context, fl *inFlight) error {
	name, ahead := "fetch", fl.req.Priority.Current() == admit.ReadAhead
	if ahead {
		name = "fetch ahead"
	}
	ctx, span := tracing.StartShared(ctx, name, &fl.trace)
	sink := cacheSink{f.cfg.Tier, f.cfg.Placement.FileOf(fl.req.Ticket, fl.role), fl}
	var err error
	if fl.behind != nil {
		err = f.readThenWrite(ctx, sink)
	} else {
		err = f.readInto(ctx, fl.req, sink)
	}
	span.End(err)
	if err == nil && ahead {
		// Pages that were read ahead count as used, or they would be evicted before their reader comes.
		if h, err := f.cfg.Tier.Acquire(sink.file, fl.req.Extent); err == nil {
			h.Release()
		}
	}
	return err
}

func (f *Fetcher) readInto(ctx context.Context, req origin.Request, sink origin.Sink) error {
	file := tier.FileOf(req.Ticket)
	if err := f.cfg.Tier.Admits(file, ""); err != nil {
		return &BypassError{err}
	}
	if req.Untrusted {
		// The tier takes the version that was cached last for the newest, and a reader may hold any.
		if pinned, ok := f.cfg.Tier.Displaces(file); ok && !f.cfg.Replaces(ctx, file, pinned) {
			return &BypassError{errs.Errorf(errs.Stale, "another version of the file is pinned")}
		}
	}
	_, err := f.cfg.Origin.Read(ctx, req, sink)
	if _, unsettled := errors.AsType[*origin.UnsettledError](err); unsettled {
		return &BypassError{err}
	}
	return err
}

// cacheSink fills the pages of a fetch into the tier, and publishes each to those that wait.
type cacheSink struct {
	tier *tier.Store
	file tier.File
	fl   *inFlight
}

// Open implements origin.Sink. It pins the pages of e and reserves space for them.
func (s cacheSink) Open(e block.Extent) (origin.Writer, error) {
	h, err := s.tier.Acquire(s.file, e)
	if err != nil {
		return nil, &BypassError{err}
	}
	if len(h.Missing()) == 0 { // the caller's handle was from before a drop
		_, end := s.file.Geometry().PageRange(e)
		s.fl.publish(end)
		h.Release()
		return nil, origin.ErrPresent
	}
	space, release, err := s.fl.reserve(h, e)
	if err != nil {
		h.Release()
		return nil, &BypassError{err}
	}
	return &cacheWriter{s.fl, h, space, release}, nil
}

type cacheWriter struct {
	fl      *inFlight
	handle  *tier.Handle
	space   *tier.Reservation
	release func() // of space
}

// Write implements origin.Writer.
func (w *cacheWriter) Write(off int64, data []byte) error {
	page := off / block.PageSize
	if !w.handle.Has(page) {
		if _, err := w.space.Fill(page, data); err != nil {
			return &BypassError{err}
		}
	}
	w.fl.publish(page + 1)
	return nil
}

// Close implements origin.Writer.
func (w *cacheWriter) Close() {
	w.release()
	w.handle.Release()
}
