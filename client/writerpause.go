package client

import (
	"context"
	"errors"
	"time"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/outage"
	"millrace/internal/retry"
)

// boundTimeout is for how long a draft that cannot move waits for its worker while others are up.
const boundTimeout = 10 * time.Minute

// step is a request of a writer that changes its draft.
type step struct {
	do   func() error      // may be repeated, and runs without the writer's lock
	then func(error) error // enters the outcome
}

// pause is a step of a mount's writer that has timed out. It may have been made, so it is repeated in
// the background until it has an outcome, and the writer takes no other before that.
type pause struct {
	step

	why     error
	done    chan struct{}
	outcome error
}

// run returns the result of a step, unless that pauses the writer for longer than the call may wait.
func (w *Writer) run(s step) error {
	began := time.Now()
	return w.conclude(s, s.do(), began)
}

// conclude is run after the first attempt.
func (w *Writer) conclude(s step, err error, began time.Time) error {
	f := w.draft.Load()
	if !f.mayRecover(w.life, err, began, true) {
		return s.then(err)
	}
	p := &pause{step: s, why: errs.WrapOnce(err, "write", w.path), done: make(chan struct{}), outcome: err}
	w.paused = p
	go func() { // end waits for it
		defer close(p.done)
		for backoff := (retry.Backoff{}); backoff.Wait(w.life, nil); {
			if p.outcome = s.do(); !f.mayRecover(w.life, p.outcome, began, true) {
				return
			}
		}
	}()
	return w.awaitPause(began)
}

// awaitPause returns the result of the paused step, or why it has none yet.
func (w *Writer) awaitPause(since time.Time) error {
	for p := w.paused; ; since = time.Now() {
		select {
		case <-p.done:
			w.paused = nil
			return p.then(p.outcome)
		case <-time.After(w.c.workerTimeout() - time.Since(since)):
			if !outage.Waits(w.life, p.why) {
				return p.why
			}
		}
	}
}

// ready returns nil when the writer can take another step.
func (w *Writer) ready() error {
	if w.paused != nil {
		if err := w.fail(w.awaitPause(time.Now())); w.paused != nil {
			return err
		}
	}
	return w.err
}

// quiesce is ready, and leaves no request under way.
func (w *Writer) quiesce() error {
	if err := w.fail(w.receive()); err != nil && w.paused != nil {
		return err
	}
	return w.ready()
}

// Ready is Err that waits for a Paused writer as any other call would.
func (w *Writer) Ready() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ready()
}

// Paused returns why the writer of a mount waits for masters or workers in the background; nil if it does not.
func (w *Writer) Paused() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.paused == nil {
		return nil
	}
	select {
	case <-w.paused.done:
		return nil
	default:
		return w.paused.why
	}
}

// read is ask for a request that changes nothing, and so needs no pause.
func (f *failover) read(ctx context.Context, r *api.DraftRequest) (*api.DraftReply, error) {
	for began, backoff := time.Now(), (retry.Backoff{}); ; {
		reply, err := f.ask(ctx, r, nil)
		if !outage.Waits(ctx, err) || !f.mayRecover(ctx, err, began, false) || !backoff.Wait(ctx, nil) {
			return reply, err
		}
	}
}

// mayRecover reports whether a request that has been failing since a time is worth repeating. A change
// then goes to a new attempt, since the worker may have given its own up.
func (f *failover) mayRecover(ctx context.Context, err error, since time.Time, change bool) bool {
	if !outage.Pauses(ctx, err) {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	d := f.current.Load()
	switch at := d.worker.Load(); {
	case errors.Is(err, errs.Permission): // a worker that has just started may know no keys yet
		return f.isPatient(ctx, since, true)
	case at == nil, f.stored != nil:
		return true
	case f.bound:
		return !f.gone && d.unreachable.Load() && f.isPatient(ctx, since, f.c.router.HasOther(*at))
	case f.inTree && change:
		f.broken = err
	}
	return f.inTree || f.broken != nil || d.unreachable.Load()
}

// isPatient reports false when masters and workers have been up for boundTimeout.
func (f *failover) isPatient(ctx context.Context, since time.Time, workersUp bool) bool {
	if !workersUp || f.c.masters.Leader(ctx) == "" {
		f.excused = time.Now()
	}
	return min(time.Since(since), time.Since(f.excused)) < boundTimeout
}
