package writes

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"millrace/api"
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

// Leader is the master that leads.
type Leader interface {
	// Announce tells it that files were written, and learns which of them others have cached.
	Announce(context.Context, *api.CommittedRequest) (*api.CommittedReply, error)
	// AwaitHolders returns when others have dropped what they had cached of a written file.
	// It repeats the call until a leader has answered.
	AwaitHolders(context.Context, *api.AwaitHoldersRequest) error
	// KeepAttributes enters the attributes of a file in its bucket's attribute index. It repeats the call too.
	KeepAttributes(context.Context, *api.KeepAttributesRequest) (*api.KeepAttributesReply, error)
}

// notifier is the commit notifier: it tells the leader which files were written. Paths
// that arrive during one call go with the next, and a call is repeated until it succeeds.
type notifier struct {
	leader Leader
	news   chan struct{}

	mu      sync.Mutex
	waiting []*message
	lastErr error // of the last call
}

type message struct {
	request   api.CommittedRequest
	held      []bool // the leader's answer
	bytes     int
	delivered chan struct{}
}

func newNotifier(leader Leader) *notifier {
	return &notifier{leader: leader, news: make(chan struct{}, 1)}
}

// notify queues a path, and returns a function that waits until the leader knows of it, and
// until those who had cached its name do, except for the subscriber that wrote it.
func (t *notifier) notify(path []byte, subscriber string) (told func(context.Context) error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := len(t.waiting); n == 0 || len(t.waiting[n-1].request.GetPaths()) == maxMessagePaths || t.waiting[n-1].bytes > maxMessageBytes {
		if n == maxQueuedMessages {
			t.waiting = t.waiting[1:] // its commits fail, and the ttl does the rest
		}
		t.waiting = append(t.waiting, &message{delivered: make(chan struct{})})
	}
	m := t.waiting[len(t.waiting)-1]
	i := len(m.request.GetPaths())
	m.request.Paths, m.request.Subscribers = append(m.request.Paths, path), append(m.request.Subscribers, subscriber)
	m.bytes += len(path) + len(subscriber)
	select {
	case t.news <- struct{}{}:
	default:
	}
	return func(ctx context.Context) error {
		select {
		case <-m.delivered:
			if i < len(m.held) && m.held[i] {
				return t.awaitHolders(ctx, path, subscriber)
			}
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

func (t *notifier) awaitHolders(ctx context.Context, path []byte, subscriber string) error {
	ctx, cancel := context.WithTimeout(ctx, notifyTimeout)
	defer cancel()
	return t.leader.AwaitHolders(ctx, &api.AwaitHoldersRequest{Path: path, Subscriber: subscriber})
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
		reply, err := t.leader.Announce(ctx, &m.request)
		t.mu.Lock()
		t.lastErr = err
		t.mu.Unlock()
		if err == nil {
			m.held = reply.GetHeld()
			close(m.delivered)
		}
		if err == nil || wait.For(ctx, pauses.NextBackOff()) != nil {
			return
		}
	}
}
