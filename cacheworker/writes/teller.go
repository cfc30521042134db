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
	// tellFor is how long a commit waits for a leader.
	tellFor = 30 * time.Second
	// The bounds of one message, and of those that wait.
	maxToldPaths = 1000
	maxToldBytes = 1 << 20
	maxUntold    = 64
)

// teller tells the leader which files were written: all that came during one call in
// the next, and again until it is heard.
type teller struct {
	send func(ctx context.Context, paths []string) error
	news chan struct{}

	mu      sync.Mutex
	waiting []*message
	trouble error // of the last call
}

type message struct {
	paths []string
	bytes int
	heard chan struct{}
}

func newTeller(send func(context.Context, []string) error) *teller {
	return &teller{send: send, news: make(chan struct{}, 1)}
}

// tell has the leader told of a path, and returns a function that waits for that.
func (t *teller) tell(path string) (told func(context.Context) error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := len(t.waiting); n == 0 || len(t.waiting[n-1].paths) == maxToldPaths || t.waiting[n-1].bytes > maxToldBytes {
		if n == maxUntold {
			t.waiting = t.waiting[1:] // its commits fail, and the ttl does the rest
		}
		t.waiting = append(t.waiting, &message{heard: make(chan struct{})})
	}
	m := t.waiting[len(t.waiting)-1]
	m.paths, m.bytes = append(m.paths, path), m.bytes+len(path)
	select {
	case t.news <- struct{}{}:
	default:
	}
	return func(ctx context.Context) error {
		select {
		case <-m.heard:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(tellFor):
			t.mu.Lock()
			defer t.mu.Unlock()
			return errors.Join(fmt.Errorf("no leader was reached in %v", tellFor), t.trouble)
		}
	}
}

func (t *teller) run(ctx context.Context) {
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

func (t *teller) deliver(ctx context.Context, m *message) {
	pauses := wait.Doubling(20*time.Millisecond, time.Second/2, 0.5)
	for {
		err := t.send(ctx, m.paths)
		t.mu.Lock()
		t.trouble = err
		t.mu.Unlock()
		if err == nil {
			close(m.heard)
		}
		if err == nil || wait.For(ctx, pauses.NextBackOff()) != nil {
			return
		}
	}
}
