package writes

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"millrace/internal/wait"
)

const (
	// notifyTimeout is how long a commit waits for a leader.
	notifyTimeout = 30 * time.Second
	// The bounds of one message, and of those that wait.
	maxMessagePaths   = 1000
	maxMessageBytes   = 1 << 20
	maxQueuedMessages = 64
)

// notifier is the commit notifier: it tells the leader which files were written. Paths
// that arrive during one call go with the next, and a call is repeated until it succeeds.
type notifier struct {
	send func(ctx context.Context, paths []string) error
	news chan struct{}

	mu      sync.Mutex
	waiting []*message
	lastErr error // of the last call
}

type message struct {
	paths     []string
	bytes     int
	delivered chan struct{}
}

func newNotifier(send func(context.Context, []string) error) *notifier {
	return &notifier{send: send, news: make(chan struct{}, 1)}
}

// notify queues a path, and returns a function that waits until the leader knows of it.
func (t *notifier) notify(path string) (told func(context.Context) error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := len(t.waiting); n == 0 || len(t.waiting[n-1].paths) == maxMessagePaths || t.waiting[n-1].bytes > maxMessageBytes {
		if n == maxQueuedMessages {
			t.waiting = t.waiting[1:] // its commits fail, and the ttl does the rest
		}
		t.waiting = append(t.waiting, &message{delivered: make(chan struct{})})
	}
	m := t.waiting[len(t.waiting)-1]
	m.paths, m.bytes = append(m.paths, path), m.bytes+len(path)
	select {
	case t.news <- struct{}{}:
	default:
	}
	return func(ctx context.Context) error {
		select {
		case <-m.delivered:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(notifyTimeout):
			t.mu.Lock()
			defer t.mu.Unlock()
			return errors.Join(fmt.Errorf("no leader was reached in %v", notifyTimeout), t.lastErr)
		}
	}
}

func (t *notifier) run(ctx context.Context) {
	for {
		select {
		case <-t.news:
		case <-ctx.Done():
			return
		}
		t.mu.Lock()
		due := t.waiting
		t.waiting = nil
		t.mu.Unlock()
		for _, m := range due {
			t.deliver(ctx, m)
		}
	}
}

func (t *notifier) deliver(ctx context.Context, m *message) {
	pauses := wait.Doubling(20*time.Millisecond, time.Second/2, 0.5)
	for {
		err := t.send(ctx, m.paths)
		t.mu.Lock()
		t.lastErr = err
		t.mu.Unlock()
		if err == nil {
			close(m.delivered)
		}
		if err == nil || wait.For(ctx, pauses.NextBackOff()) != nil {
			return
		}
	}
}
