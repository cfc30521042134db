package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/client/internal/writebuf"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/hostmem"
	"millrace/internal/wait"
)

const (
	// maxWriters bounds the open writers of a client, each of which has up to two chunks.
	maxWriters = 1 << 14
	// Their buffers may take one part in bufferShare of the memory, within these bounds.
	bufferShare            = 16
	minBuffers, maxBuffers = 64 << 20, 4 << 30
	// Their journals may take as much again, up to maxJournals.
	maxJournals = 1 << 30
	// After largeAfter chunks a draft takes its buffers from largeBuffers instead, so that many small files
	// neither slow a large one down nor split it into too many extents.
	largeAfter, largeBuffers = 1024, 8 << 30
	// maxParallel bounds the writers that are kept alive or ended at a time.
	maxParallel = maxWriters / 16
	// keepEvery is how often workers and the leader hear that a writer is still there.
	keepEvery = 15 * time.Second
)

// writers are the open writers of a client.
type writers struct {
	slots          *fairshare.Slots // one for each of open
	buffers, large *writebuf.Pool
	journals       writebuf.Budget
	salvages       sync.Map // by path: a channel that is closed when the last writer that waits to be salvaged has ended

	mu   sync.Mutex
	open map[*Writer]bool // whether it has a slot: one that was handed over may not
	idle []slot           // no more than there were open writers
}

func newWriters() *writers {
	memory, _ := hostmem.Read() // if it is unknown, the minimum counts
	budget := min(max(memory.Total/bufferShare, minBuffers), maxBuffers)
	return &writers{
		slots: fairshare.New(maxWriters), buffers: writebuf.New(budget), large: writebuf.New(largeBuffers),
		journals: writebuf.NewBudget(min(budget, maxJournals)), open: make(map[*Writer]bool),
	}
}

// userOf returns the user for whom a mount or gateway writes, or else that of this process.
func userOf(ctx context.Context) string {
	if user := fairshare.UserIn(ctx); user != "" {
		return user
	}
	return fairshare.UID(os.Geteuid())
}

func (c *Client) enterWriter(w *Writer) error {
	c.writers.mu.Lock()
	defer c.writers.mu.Unlock()
	if c.tasks.closed.Load() {
		return errs.E(errs.Invalid, "", "", errors.New("the client is closed"))
	}
	counted := c.writers.slots.TryAcquire(w.user)
	if !counted && !c.suspended.Load() {
		return c.writers.tooMany(w.user)
	}
	c.writers.open[w] = counted
	return nil
}

func (s *writers) tooMany(user string) error {
	return errs.E(errs.Busy, "", "", fmt.Errorf("%w: %s is writing %d, and all users share %d", syscall.EMFILE, user, s.slots.Held(user), maxWriters)).
		WithHint("close some")
}

func (s *writers) leave(w *Writer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open[w] {
		s.slots.Release(w.user)
	}
	delete(s.open, w)
}

// takeSlot returns the slot for a new draft.
func (s *writers) takeSlot() slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.idle) == 0 {
		return slot{rand.Text(), 1}
	}
	last := s.idle[len(s.idle)-1]
	s.idle = s.idle[:len(s.idle)-1]
	return slot{last.id, last.sequence + 1}
}

func (s *writers) putSlot(x slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idle = append(s.idle, x)
}

// each calls f for all, many at a time.
func (s *writers) each(f func(*Writer)) {
	s.mu.Lock()
	all := slices.Collect(maps.Keys(s.open))
	s.mu.Unlock()
	var g errgroup.Group
	g.SetLimit(maxParallel)
	for _, w := range all {
		g.Go(func() error { f(w); return nil })
	}
	_ = g.Wait() // none fails
}

// run keeps the drafts and reservations of the writers alive until ctx ends.
func (s *writers) run(ctx context.Context) {
	for wait.For(ctx, keepEvery) == nil {
		s.keep(ctx)
	}
}

func (s *writers) keep(ctx context.Context) { s.each(func(w *Writer) { w.keep(ctx) }) }
