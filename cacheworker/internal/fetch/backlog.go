package fetch

import (
	"context"
	"sync"
)

// Backlog counts the unfinished fetches that began as read-ahead. It is safe for concurrent use.
type Backlog struct {
	mu      sync.Mutex
	fetches int
	bytes   int64
	shrunk  chan struct{} // closed when a fetch ends; nil while nobody waits
}

// Bytes returns the size of the fetches.
func (b *Backlog) Bytes() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.bytes
}

// WaitBelow returns when there are fewer fetches and bytes than these, or with ctx's error.
func (b *Backlog) WaitBelow(ctx context.Context, fetches int, bytes int64) error {
	for {
		b.mu.Lock()
		if b.fetches < fetches && b.bytes < bytes {
			b.mu.Unlock()
			return nil
		}
		if b.shrunk == nil {
			b.shrunk = make(chan struct{})
		}
		shrunk := b.shrunk
		b.mu.Unlock()
		select {
		case <-shrunk:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (b *Backlog) add(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fetches, b.bytes = b.fetches+1, b.bytes+bytes
}

func (b *Backlog) remove(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fetches, b.bytes = b.fetches-1, b.bytes-bytes
	if b.shrunk != nil {
		close(b.shrunk)
		b.shrunk = nil
	}
}
