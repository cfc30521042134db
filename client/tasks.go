package client

import (
	"context"
	"sync"
	"sync/atomic"
)

// maxBackground bounds the optional work beside the reads: renewals of tickets, requests
// for descriptors, and probes of workers. maxAhead bounds that of read-ahead, which must not crowd it out.
const maxBackground, maxAhead = 16, 64

// tasks owns the goroutines of a client.
type tasks struct {
	life    context.Context //nolint:containedctx // the lifetime of the client
	cancel  context.CancelFunc
	running sync.WaitGroup
	slots   chan struct{} // one for each task of try
	ahead   chan struct{} // and of tryAhead
	long    chan struct{} // and of tryLong

	closing sync.RWMutex // makes the check of closed and the start of a task one step
	closed  atomic.Bool
}

// newTasks takes only the values of ctx.
func newTasks(ctx context.Context) *tasks {
	life, cancel := context.WithCancel(context.WithoutCancel(ctx))
	return &tasks{
		life: life, cancel: cancel,
		slots: make(chan struct{}, maxBackground), ahead: make(chan struct{}, maxAhead), long: make(chan struct{}, maxWriters),
	}
}

// start runs each loop in a goroutine.
func (t *tasks) start(loops ...func(context.Context)) {
	for _, f := range loops {
		t.running.Go(func() { f(t.life) })
	}
}

// try runs f in a goroutine, unless too many are running, and reports whether it does.
func (t *tasks) try(f func(context.Context)) bool { return t.tryIn(t.slots, f) }

// tryAhead is try for read-ahead.
func (t *tasks) tryAhead(f func(context.Context)) { t.tryIn(t.ahead, f) }

// tryLong is try for a writer that waits for the end of an outage.
func (t *tasks) tryLong(f func(context.Context)) bool { return t.tryIn(t.long, f) }

func (t *tasks) tryIn(slots chan struct{}, f func(context.Context)) bool {
	t.closing.RLock()
	defer t.closing.RUnlock()
	if t.closed.Load() {
		return false
	}
	select {
	case slots <- struct{}{}:
	default:
		return false
	}
	t.running.Go(func() {
		defer func() { <-slots }()
		f(t.life)
	})
	return true
}

// close refuses further tasks. It reports whether this was its first call.
func (t *tasks) close() bool {
	t.closing.Lock()
	defer t.closing.Unlock()
	return !t.closed.Swap(true)
}

// stop cancels the tasks and waits for them.
func (t *tasks) stop() {
	t.cancel()
	t.running.Wait()
}
