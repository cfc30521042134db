package sender

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"millrace/cacheworker/internal/admit"
	"millrace/internal/errs"
	"millrace/internal/progress"
	"millrace/internal/wait"
	"millrace/ufs"
)

// finishRate is how many bytes a second an under-store is expected to copy, assemble or sync at
// the least. It may show no progress while it does so.
const finishRate = 20 << 20

var errStalled = errors.New("the upload has made no progress")

// Transfer tracks the progress of one file. It is safe for concurrent use.
type Transfer struct {
	s      *Sender
	cancel context.CancelCauseFunc

	stalls   wait.Deadline
	paused   atomic.Int32 // waits for something other than the under-store
	inFlight atomic.Int32 // requests that have their turn
	stored   atomic.Int64 // parts that the under-store has taken
	failure  atomic.Pointer[error]
}

// NewTransfer returns a transfer, and the context for its requests. Cancel must follow.
func (s *Sender) NewTransfer(ctx context.Context) (context.Context, *Transfer) {
	t := &Transfer{s: s}
	ctx, t.cancel = context.WithCancelCause(progress.With(ctx, func(progress.Step) { t.Advance() }))
	return ctx, t
}

// Cancel ends the transfer's context.
func (t *Transfer) Cancel(cause error) { t.cancel(cause) }

// Watch cancels the transfer if it stalls before stop is called.
func (t *Transfer) Watch() (stop func()) {
	var mu sync.Mutex
	var timer *time.Timer // nil once it is stopped
	mu.Lock()
	defer mu.Unlock()
	t.Advance()
	timer = time.AfterFunc(t.s.stall, func() {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case timer == nil:
		case (t.paused.Load() == 0 || t.inFlight.Load() > 0) && t.stalls.Passed():
			t.cancel(t.stalled())
		default:
			timer.Reset(min(t.s.stall, time.Second))
		}
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		timer.Stop()
		timer = nil
	}
}

// Advance counts as progress.
func (t *Transfer) Advance() { t.Finishing(0) }

// Finishing gives the under-store the time to work on n bytes that it has.
func (t *Transfer) Finishing(n int64) {
	work := time.Duration(n/finishRate) * time.Second
	t.stalls.Extend(t.s.stall + work)
	if until := int64(time.Since(t.s.began) + work); until > t.s.busy.Load() && t.Failure() == nil {
		t.s.busy.Store(until)
	}
}

// Pause is for a wait that the under-store does not cause. Until resume is called, only requests
// that have their turn can stall.
func (t *Transfer) Pause() (resume func()) {
	t.paused.Add(1)
	return func() {
		t.Advance()
		t.paused.Add(-1)
	}
}

// Failure returns why the latest request has failed; nil if one has succeeded since.
func (t *Transfer) Failure() error {
	if err := t.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Failed sets what Failure returns.
func (t *Transfer) Failed(err error) { t.failure.Store(&err) }

func (t *Transfer) stalled() error {
	if last := t.Failure(); last != nil {
		return fmt.Errorf("%w for %v: %w", errStalled, t.s.stall, last)
	}
	return errs.E(errs.Unavailable, "", "", fmt.Errorf("%w for %v", errStalled, t.s.stall))
}

// InTurn calls send when a mount's under-store may take one more request, of n bytes.
func (t *Transfer) InTurn(ctx context.Context, mount uint64, n int64, p admit.Priority, send func() error) error {
	resume := t.Pause()
	permit, err := t.s.permits.Acquire(ctx, t.s.shareOf(mount), n, admit.NewSharedPriority(p))
	if resume(); err == nil {
		leave := sync.OnceFunc(permit.Release)
		defer leave()
		defer context.AfterFunc(ctx, leave)() // send may hang for good
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	t.inFlight.Add(1)
	defer t.inFlight.Add(-1)
	if err = send(); err == nil && p == PartOfFile {
		permit.Succeeded()
		t.stored.Add(1)
		t.Advance()
	}
	return err
}

// Retry repeats attempt while its errors are transient, until it has failed for the stall timeout
// without a part being stored.
func (t *Transfer) Retry(ctx context.Context, transient func(error) bool, attempt func() error) error {
	pauses := wait.Doubling(100*time.Millisecond, 2*time.Second, 0.5)
	var since time.Time // of the first failure, or the last part
	for stored := int64(-1); ; {
		err := attempt()
		if err == nil {
			t.failure.Store(nil)
		}
		if !transient(err) || ctx.Err() != nil {
			return err
		}
		t.Failed(err)
		if now := t.stored.Load(); now != stored {
			since, stored = time.Now(), now
		}
		if time.Since(since) >= t.s.stall {
			return t.stalled()
		}
		if wait.For(ctx, pauses.NextBackOff()) != nil {
			return err
		}
	}
}

// Transient reports whether a request to a server may succeed if it is repeated as it is.
func Transient(err error) bool {
	kind := errs.KindOf(err)
	return (kind == errs.Unavailable || kind == errs.Throttled || kind == errs.Timeout) &&
		!errors.Is(err, ufs.ErrOvertaken) && !errors.Is(err, ufs.ErrUploadLost)
}

// Unconfirmed reports whether a change has failed in such a way that it may have been made, or may
// yet be.
func Unconfirmed(ctx context.Context, err error) bool {
	kind := errs.KindOf(err)
	return err != nil && (ctx.Err() != nil || errors.Is(err, ufs.ErrUnconfirmed) || errors.Is(err, ufs.ErrOvertaken) ||
		kind == errs.Timeout || kind == errs.Canceled || kind == errs.Unknown)
}

// Body returns the body of a request, whose reads count as progress, and fail once ctx has ended.
func (t *Transfer) Body(ctx context.Context, from io.ReaderAt, size int64) io.ReaderAt {
	return readerFunc(func(p []byte, off int64) (int, error) {
		n, err := from.ReadAt(p, off)
		switch {
		case ctx.Err() != nil:
			return 0, context.Cause(ctx)
		case off+int64(n) == size:
			t.Finishing(size)
		case n > 0:
			t.Advance()
		}
		return n, err
	})
}

type readerFunc func(p []byte, off int64) (int, error)

func (f readerFunc) ReadAt(p []byte, off int64) (int, error) { return f(p, off) }
