package native

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/durable/replica"
	"millrace/internal/errs"
	"millrace/internal/session"
)

// A writer keeps its changes until they are saved: synced by a quorum, and entered in the draft's savepoint
// at the leader. That is done in the background, when the writer asks. A savepoint that fails changes
// nothing here, so the next one, or the commit, names its bytes again.

const (
	// touchEvery is how often the leader hears that an idle savepoint is still needed.
	touchEvery = 10 * time.Minute
	// savedWindow is how much of a savepoint one question to the leader locates.
	savedWindow = 1 << 30
)

// savepoint is what a draft knows of its own. The draft's lock guards what is not atomic.
type savepoint struct {
	number  atomic.Uint64 // of the last change that it surely has
	window  atomic.Pointer[window]
	touched atomic.Pointer[time.Time] // nil if the leader cannot have one

	cut    *int64  // the lowest truncation that it may lack
	saving *saving // the last; may be nil
}

// saving is one update of a savepoint.
type saving struct {
	done    chan struct{}
	running bool
	awaited bool
	cut     *int64 // the lowest truncation since it has begun
	err     error
}

// window is where the saved bytes from an offset on were last found.
type window struct {
	offset int64
	known  *api.ExtentsReply
}

func (p *savepoint) touch() { p.touched.Store(new(time.Now())) }

func (p *savepoint) mayExist() bool { return p.touched.Load() != nil }

func (p *savepoint) isRunning() bool { return p.saving != nil && p.saving.running }

func (p *savepoint) noteCut(size int64) {
	if p.cut = new(min(size, *cmp.Or(p.cut, &size))); p.isRunning() {
		p.saving.cut = new(min(size, *cmp.Or(p.saving.cut, &size)))
	}
}

func (d *draft) isResumable() bool {
	return d.origin != nil && !d.outgrown.Load()
}

// ref returns nil for the draft of a writer that keeps no changes.
func (d *draft) ref() *api.DraftRef {
	if d.origin == nil {
		return nil
	}
	return &api.DraftRef{Slot: d.origin.GetSlot(), Sequence: d.origin.GetSequence(), Attempt: d.origin.GetAttempt(), Saved: d.saved.number.Load()}
}

// saveIfAsked ignores a writer that has not heard of the last savepoint yet. The lock is held.
func (d *draft) saveIfAsked(r Request) {
	if r.GetSave() && r.GetRef().GetSaved() == d.saved.number.Load() {
		d.beginSaving()
	}
}

// beginSaving does nothing while a savepoint is under way. The lock is held.
func (d *draft) beginSaving() {
	p := &d.saved
	if p.isRunning() || !d.isResumable() || d.number == p.number.Load() {
		return
	}
	step := &api.TreeDraftStep{Kind: api.TreeDraftStep_KIND_SAVE, Ref: d.ref(), Savepoint: &api.Savepoint{Number: d.number, Reach: d.reach, Cut: d.cut}}
	if p.cut != nil {
		step.Holes = []*api.ByteRange{{Offset: *p.cut, Length: block.MaxWritten}}
	}
	fork, spans := d.batch.Fork()
	s := &saving{done: make(chan struct{}), err: replica.ErrStopping}
	p.saving = s
	p.touch()
	s.running = d.s.commits.Start(func() {
		defer close(s.done)
		defer fork.Release()
		d.endSaving(d.saveFork(d.s.commits.Life, fork, step), step.GetSavepoint().GetNumber(), spans)
	})
	if !s.running {
		fork.Release()
		close(s.done)
	}
}

func (d *draft) saveFork(ctx context.Context, b *replica.Batch, step *api.TreeDraftStep) error {
	return b.Commit(ctx, func(synced []*api.TreeSynced) ([]uint64, error) {
		step.Synced, step.Extents = synced, nil
		for span := range b.Within(block.Extent{Length: block.MaxWritten}) {
			step.Extents = append(step.Extents, wire.FromSpan(span))
		}
		reply, err := d.s.stepDraft(ctx, d.s.Node.Stall, d.step(step))
		return reply.GetRewrite(), err
	})
}

func (d *draft) endSaving(err error, number uint64, spans []block.Span) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p, s := &d.saved, d.saved.saving
	s.running, s.err = false, err
	if err == nil && !d.ending && d.staging == nil { // else another goroutine may have the batch
		d.batch.MarkSaved(spans)
		p.number.Store(number)
		p.window.Store(nil)
		if p.cut = s.cut; p.cut != nil { // which frees space
			d.beginSaving()
		}
	}
}

// save waits a moment for a savepoint.
func (d *draft) save(ctx context.Context, r Request) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := &d.saved
	switch {
	case d.ending || r.GetNumber() > d.number:
		return errLost
	case !d.isResumable() || p.number.Load() > r.GetRef().GetSaved() || p.number.Load() == d.number:
		return nil
	case p.saving == nil || p.saving.err == nil || !p.saving.awaited: // a failure that nobody has waited for may be long past
		d.beginSaving()
	}
	s := p.saving
	s.awaited = true
	d.mu.Unlock()
	select {
	case <-s.done:
	case <-ctx.Done():
	case <-time.After(answerWithin):
	}
	if d.mu.Lock(); s.running || d.ending {
		return errPending
	} else if s.awaited = false; errors.Is(s.err, errs.NoSpace) {
		return d.explain(cmp.Or(d.makeSpace(ctx, r, s.err), errPending))
	}
	return d.explain(s.err)
}

// keep does for an idle draft what its changes would.
func (d *draft) keep(ctx context.Context, r Request) error {
	d.mu.Lock()
	if !d.ending && d.isResumable() {
		if d.batch.Expired() {
			d.mu.Unlock()
			return errLost
		}
		d.batch.Rotate()
		d.saveIfAsked(r)
	}
	d.mu.Unlock()
	if last := d.saved.touched.Load(); last != nil && time.Since(*last) >= touchEvery && d.tell(ctx, api.TreeDraftStep_KIND_TOUCH, 0) {
		d.saved.touch()
	}
	return nil
}

// tell makes a step that no writer waits for, unless the session fence has ended. It reports whether it has.
func (d *draft) tell(ctx context.Context, kind api.TreeDraftStep_Kind, fence uint64) bool {
	op := d.step(&api.TreeDraftStep{Kind: kind, Ref: d.ref()})
	op.Fence = fence
	_, err := d.s.stepDraft(ctx, 2*answerWithin, op)
	return err == nil
}

func (d *draft) step(step *api.TreeDraftStep) *api.TreeOp {
	return &api.TreeOp{Volume: d.volume, Change: &api.TreeOp_DraftStep{DraftStep: step}}
}

// readSaved puts the saved bytes into p, which stands for the file from an offset on.
func (d *draft) readSaved(ctx context.Context, p []byte, off int64) error {
	wanted := block.Extent{Offset: off, Length: int64(len(p))}
	for span := range d.batch.Within(wanted) {
		if e := span.Intersect(wanted); span.IsSaved() {
			if err := d.readSavedRange(ctx, p[e.Offset-off:][:e.Length], e); err != nil {
				return err
			}
		}
	}
	return nil
}

func (d *draft) readSavedRange(ctx context.Context, p []byte, e block.Extent) error {
	w := d.saved.window.Load()
	if start := e.Offset - e.Offset%savedWindow; w == nil || w.offset != start {
		all := d.openSaved(ctx, nil, block.Extent{Offset: start, Length: savedWindow})
		if err := all.locate(); err != nil {
			return err
		}
		w = &window{start, all.known}
		d.saved.window.Store(w)
	}
	r := d.openSaved(ctx, w.known, e)
	err := r.readAll(p)
	if r.known != w.known && e.End() <= w.known.GetEnd() { // the bytes have moved
		d.saved.window.Store(nil)
	}
	return err
}

func (d *draft) openSaved(ctx context.Context, known *api.ExtentsReply, e block.Extent) *reader {
	return d.s.newReader(ctx, &api.ExtentsRequest{Volume: d.volume, Draft: d.ref(), Size: block.MaxWritten}, known, e)
}

func (s *Service) stepDraft(ctx context.Context, timeout time.Duration, op *api.TreeOp) (reply *api.StepDraftReply, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err = s.session.Change(ctx, func(ctx context.Context, cc *grpc.ClientConn, stamp session.Stamp) (_ bool, err error) {
		op.Stamp = wire.FromStamp(stamp)
		reply, err = api.NewSegmentServiceClient(cc).StepDraft(ctx, &api.StepDraftRequest{Op: op})
		return reply.GetExpired(), err
	})
	return reply, err
}
