package dirlease

import (
	"context"
	"math/rand/v2"
	"time"

	"millrace/cachemaster/internal/await"
	"millrace/internal/errs"
)

const (
	// Term is for how long leases last from the arrival of a renewal.
	Term = 2 * time.Second
	// HolderTerm is what the holder counts from when it has sent that, which allows for clocks of different speeds.
	HolderTerm = Term - Term/20
	// renewalWait is for how long a renewal waits for recalls.
	renewalWait = Term / 4
	maxHolders  = 32 << 10
)

// holder is a mount from one Join until it loses or returns all its leases.
type holder struct {
	id    uint64
	name  string
	modes bool // file modes apply to its lookups
	until time.Time

	leases       map[*lease]struct{}
	queued, sent []*lease // that are recalled
	revoked      bool     // all are recalled
	news         chan struct{}
	ended        chan struct{}
}

func (h *holder) revoke() {
	h.revoked = true
	await.Poke(h.news)
}

// Join returns the ID of a new holder, which nobody can guess. name is for the log, and modes says that file modes
// apply to its lookups.
func (t *Table) Join(name string, modes bool) (uint64, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.holders) == maxHolders {
		return 0, errs.Errorf(errs.Busy, "%d mounts hold leases already", maxHolders)
	}
	h := &holder{
		id: max(rand.Uint64(), 1), name: name, modes: modes, until: t.clock.Now().Add(Term),
		leases: make(map[*lease]struct{}), news: make(chan struct{}, 1), ended: make(chan struct{}),
	}
	t.holders[h.id] = h
	return h.id, nil
}

// Leave ends a holder that has dropped all its answers.
func (t *Table) Leave(id uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.holders[id]; h != nil {
		t.end(h)
	}
}

// end removes a holder and its leases. The lock is held.
func (t *Table) end(h *holder) {
	for l := range h.leases {
		t.remove(l)
	}
	h.queued, h.sent = nil, nil
	delete(t.holders, h.id)
	close(h.ended)
	h.revoke()
}

// Confirm removes the leases that a holder's last renewal has recalled, when its next one arrives.
func (t *Table) Confirm(id uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.holders[id]
	if h == nil {
		return
	}
	for _, l := range h.sent {
		t.remove(l)
	}
	h.sent = nil
}

// Renew extends the leases of a holder, and returns the inodes of the directories that it is to drop, after waiting
// a moment for some. lost says that it is to drop all, and to join again. The caller has confirmed that this master leads.
func (t *Table) Renew(ctx context.Context, id uint64) (dirs []uint64, lost bool) {
	t.mu.Lock()
	h := t.holders[id]
	if h == nil || h.revoked {
		t.mu.Unlock()
		return nil, true
	}
	h.until = t.clock.Now().Add(Term)
	idle := len(h.queued) == 0
	if t.mu.Unlock(); idle {
		over, stop := t.clock.After(renewalWait)
		defer stop()
		select {
		case <-h.news:
		case <-over:
		case <-ctx.Done():
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range h.queued {
		dirs = append(dirs, l.dir.inode)
	}
	h.queued, h.sent = nil, append(h.sent, h.queued...)
	return dirs, h.revoked
}

// recall asks for a lease back, once. The lock is held.
func (t *Table) recall(l *lease) {
	if l.returned == nil {
		l.returned, l.holder.queued = make(chan struct{}), append(l.holder.queued, l)
		t.figures.Recalls++
		await.Poke(l.holder.news)
	}
}

// awaitHolder returns when done is closed, as it is at the latest when h expires.
func (t *Table) awaitHolder(ctx context.Context, h *holder, done <-chan struct{}) error {
	for {
		t.mu.Lock()
		left := t.expire(h)
		t.mu.Unlock()
		over, stop := t.clock.After(left)
		select {
		case <-done:
			stop()
			return nil
		case <-ctx.Done():
			stop()
			return errs.Wrap(ctx.Err(), "recall leases", "")
		case <-over:
		}
	}
}

// Sweep ends the holders that have expired.
func (t *Table) Sweep() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range t.holders {
		t.expire(h)
	}
}

// expire ends a holder whose time is over, and returns what is left of that. The lock is held.
func (t *Table) expire(h *holder) time.Duration {
	left := h.until.Sub(t.clock.Now())
	if left <= 0 && t.holders[h.id] == h {
		t.log.Warn("the leases of a mount have expired, which changes may have waited for; check whether it is paused, overloaded or cut off", "client", h.name)
		t.figures.Expiries++
		t.end(h)
	}
	return left
}

// Revoke recalls all leases, after a change outside the trees that concerns their answers. It does not wait.
func (t *Table) Revoke() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range t.holders {
		h.revoke()
	}
}

// AwaitRevoked returns when what was revoked, and what earlier leaders have granted, is returned or has expired.
func (t *Table) AwaitRevoked(ctx context.Context) error {
	var all []*holder
	t.mu.Lock()
	for _, h := range t.holders {
		if h.revoked {
			all = append(all, h)
		}
	}
	t.mu.Unlock()
	for _, h := range all {
		if err := t.awaitHolder(ctx, h, h.ended); err != nil {
			return err
		}
	}
	return t.awaitTakeover(ctx)
}
