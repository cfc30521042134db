package fetch

import (
	"context"
	"sync"
)

// progress says how far the pages of a fetch have come.
type progress struct {
	mu      sync.Mutex
	next    int64 // the pages before it have arrived
	ended   bool
	err     error         // why it ended early
	changed chan struct{} // closed when wanted arrives or the fetch ends; nil while nobody waits
	wanted  int64         // the first page that is waited for
}

// publish says that all pages before next have arrived.
func (p *progress) publish(next int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.next = next
	if next > p.wanted {
		p.wake()
	}
}

// finish ends the fetch.
func (p *progress) finish(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended, p.err = true, err
	p.wake()
}

// wake wakes all waiters. mu is held.
func (p *progress) wake() {
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	}
}

// wait returns when the page has arrived or the fetch has ended, with its error in that
// case, or with ctx's.
func (p *progress) wait(ctx context.Context, page int64) error {
	for {
		p.mu.Lock()
		if page < p.next || p.ended {
			arrived, err := page < p.next, p.err
			p.mu.Unlock()
			if arrived {
				return nil
			}
			return err
		}
		if p.changed == nil {
			p.changed, p.wanted = make(chan struct{}), page
		}
		p.wanted = min(p.wanted, page)
		changed := p.changed
		p.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
