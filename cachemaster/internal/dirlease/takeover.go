package dirlease

import (
	"context"
	"math/rand/v2"
	"time"

	"millrace/internal/errs"
)

// takeover is a new leader's wait for the leases of earlier ones. It knows no holders, so it asks every client.
type takeover struct {
	token    uint64 // which no client can have from before this term
	until    time.Time
	sessions map[uint64]bool // that have not answered
	done     chan struct{}   // closed when there are none
}

// Reset forgets all holders, when this master begins or ends to lead. The clients with these sessions may use
// leases of earlier terms.
func (t *Table) Reset(sessions ...uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range t.holders {
		t.end(h)
	}
	t.takeover = takeover{token: max(rand.Uint64(), 1), until: t.clock.Now().Add(Term), sessions: make(map[uint64]bool), done: make(chan struct{})}
	for _, id := range sessions {
		t.takeover.sessions[id] = true
	}
}

// CheckIn follows each renewal of a session. Unless it returns 0, the client is to drop all its leases, and to
// say so by that token.
func (t *Table) CheckIn(session, token uint64) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch o := &t.takeover; {
	case !o.sessions[session] || t.clock.Now().After(o.until):
	case token != o.token:
		return o.token
	default:
		if delete(o.sessions, session); len(o.sessions) == 0 {
			close(o.done)
		}
	}
	return 0
}

func (t *Table) awaitTakeover(ctx context.Context) error {
	for {
		t.mu.Lock()
		left, done, awaited := t.takeover.until.Sub(t.clock.Now()), t.takeover.done, len(t.takeover.sessions)
		if t.mu.Unlock(); left <= 0 || awaited == 0 {
			return nil
		}
		over, stop := t.clock.After(left)
		select {
		case <-done:
		case <-over:
		case <-ctx.Done():
		}
		if stop(); ctx.Err() != nil {
			return errs.Wrap(ctx.Err(), "wait for the leases of the last leader", "")
		}
	}
}
