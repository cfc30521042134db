// Package sender sends a worker's files to under-stores, for write-through, write-back and copy
// jobs. It decides how a file is divided (layout.go), how many requests are in flight (sender.go),
// and what is retried and when a file times out (transfer.go). multipart.go uploads a finished
// file with these. Package writes, whose files still change, keeps its own table of parts.
//
// Invariants:
//   - All parts for one under-store share one adaptive window.
//   - A part that has arrived is not sent again because another request has failed.
//   - A file times out for lack of progress, never for its duration or for a wait behind others.
//   - An upload is aborted only after its requests have ended, or have had drainTimeout to.
package sender

import (
	"context"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/cacheworker/internal/admit"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

const (
	// MaxRequests bounds the requests that have their turn at one under-store.
	MaxRequests = 256
	// anyBytes is no limit on the bytes in flight. Callers stream them, or bound their own buffers.
	anyBytes = 1 << 60
	// drainTimeout is how long the requests of a canceled upload may take to end by themselves.
	// A busy server takes many seconds to answer for a part.
	drainTimeout = 30 * time.Second
)

// The priorities of requests. Parts, of which one file may have any number, keep to the window, as
// read-ahead does.
const (
	WholeFile  = admit.Read
	PartOfFile = admit.ReadAhead
)

// ErrStopping is the cause with which a worker that stops cancels its uploads.
var ErrStopping = errs.Errorf(errs.Unavailable, "the worker is stopping")

// Sender has what the uploads of one worker share. It is safe for concurrent use.
type Sender struct {
	stall   time.Duration
	permits *admit.Semaphore
	began   time.Time
	busy    atomic.Int64 // until how long after that an upload has made progress, in nanoseconds

	mu     sync.Mutex
	shares map[uint64]*admit.Share // by under-store mount
}

// New returns a sender whose files time out after stall without progress.
func New(stall time.Duration) *Sender {
	return &Sender{stall: stall, began: time.Now(), permits: admit.NewSemaphore(anyBytes, MaxRequests), shares: make(map[uint64]*admit.Share)}
}

// Idle returns for how long no upload has made progress.
func (s *Sender) Idle() time.Duration {
	return max(time.Since(s.began)-time.Duration(s.busy.Load()), 0)
}

func (s *Sender) shareOf(mount uint64) *admit.Share {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.shares[mount] == nil {
		s.shares[mount] = &admit.Share{}
	}
	return s.shares[mount]
}

// Throttled says that a mount's under-store has asked for fewer requests.
func (s *Sender) Throttled(mount uint64) { s.shareOf(mount).Window.Throttled() }

// Window returns how many parts may be in flight to a mount's under-store.
func (s *Sender) Window(mount uint64) int {
	return min(s.shareOf(mount).Window.Background(), MaxRequests)
}

// Task sends one part. Its context ends when another task has failed. That must not cut off a
// request, which could then arrive after the abort.
type Task func(failed context.Context) error

// Run runs a window of tasks at a time until one fails, and waits for them. It runs every task
// that it has taken.
func (s *Sender) Run(ctx context.Context, mount uint64, tasks iter.Seq[Task]) error {
	g, failed := errgroup.WithContext(ctx)
	running, ended := 0, make(chan struct{}, MaxRequests)
	for task := range tasks {
		g.Go(func() error {
			defer func() { ended <- struct{}{} }()
			return task(failed)
		})
		for running++; running >= s.Window(mount); running-- {
			<-ended
		}
		if failed.Err() != nil {
			break
		}
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}

// Draining returns a context that ends drainTimeout after ctx. A server may carry out a request
// that was cut off after the abort of its upload, and then keeps the upload. It ends at once
// after a stall or ErrStopping.
func Draining(ctx context.Context) (context.Context, context.CancelFunc) {
	draining, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		if cause := context.Cause(ctx); !errors.Is(cause, errStalled) && !errors.Is(cause, ErrStopping) {
			_ = wait.For(draining, drainTimeout)
		}
		cancel()
	})
	return draining, func() {
		stop()
		cancel()
	}
}
