package dirlease

import (
	"context"
	"slices"

	"millrace/cachemaster/tree"
	"millrace/internal/changes"
)

// Scope is what a change may outdate, by paths in the namespace.
type Scope tree.Effects

func (s *Scope) isEmpty() bool { return len(s.Dirs)+len(s.Files)+len(s.Trees) == 0 }

// tops are the paths at and below which nothing is granted meanwhile.
func (s *Scope) tops() []string { return slices.Concat(s.Trees, s.Removed, s.Closed) }

// Change is one that is under way.
type Change struct {
	t      *Table
	scope  Scope
	writer uint64
	number uint64
	waits  []*lease
}

// pending are the changes that are under way.
type pending struct {
	dirs, trees writers[string]
	files       writers[uint64]

	last  uint64 // of their numbers
	count int
	// A directory has moved while the changes up to the number moved were under way, so their paths may be
	// outdated. misplaced counts those that still are.
	moved     uint64
	misplaced int
	// Changes up to this number have failed, and may yet be committed; 0 if none has.
	uncertain uint64
}

// writers has the holder of each change that concerns a key; 0 stands for any other writer.
type writers[K comparable] map[K][]uint64

func (w writers[K]) add(writer uint64, keys []K) {
	for _, k := range keys {
		w[k] = append(w[k], writer)
	}
}

func (w writers[K]) remove(writer uint64, keys []K) {
	for _, k := range keys {
		i := slices.Index(w[k], writer)
		if w[k] = slices.Delete(w[k], i, i+1); len(w[k]) == 0 {
			delete(w, k)
		}
	}
}

func (w writers[K]) hasOther(k K, holder uint64) bool {
	return slices.ContainsFunc(w[k], func(writer uint64) bool { return writer != holder })
}

func newPending() pending {
	return pending{dirs: writers[string]{}, trees: writers[string]{}, files: writers[uint64]{}}
}

// block reports whether an answer about a directory, or a file in it, may be about to be outdated behind a holder's back.
func (c *pending) block(holder uint64, dir string, file uint64) bool {
	if c.misplaced > 0 || c.uncertain > 0 || c.dirs.hasOther(dir, holder) || c.files.hasOther(file, holder) {
		return true
	}
	if len(c.trees) > 0 {
		for above := range changes.Upward(dir) {
			if len(c.trees[above]) > 0 {
				return true
			}
		}
	}
	return false
}

// Begin recalls the leases that a change concerns. writer is the holder that makes it, or 0. The caller calls
// Await before it proposes the change, and End in any case.
func (t *Table) Begin(writer uint64, s Scope) *Change {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := &t.pending
	all.last++
	all.count++
	all.dirs.add(writer, s.Dirs)
	all.files.add(writer, s.Files)
	all.trees.add(writer, s.tops())
	c := &Change{t: t, scope: s, writer: writer, number: all.last}
	if t.figures.Leases == 0 {
		return c
	}
	for _, dir := range slices.Concat(s.Dirs, s.Parents) {
		c.recall(t.leasesOn(dir), func(h *holder) bool { return h.id != writer })
	}
	for _, p := range s.Trees {
		c.recall(t.leasesBelow(p), func(*holder) bool { return true })
	}
	for _, p := range s.Removed {
		c.recall(t.leasesOn(p), func(*holder) bool { return true })
	}
	for _, p := range s.Closed {
		c.recall(t.leasesBelow(p), func(h *holder) bool { return h.modes })
	}
	return c
}

// recall has the change wait for the leases whose holders it concerns. The lock is held.
func (c *Change) recall(leases []*lease, concerns func(*holder) bool) {
	for _, l := range leases {
		if !concerns(l.holder) {
			continue
		}
		c.t.recall(l)
		if c.waits = append(c.waits, l); l.holder.id != c.writer {
			c.t.contended.Add(l.dir.path, c.t.clock.Now().Add(contendedFor))
		}
	}
}

// Await returns when no holder uses an answer that the change may outdate.
func (c *Change) Await(ctx context.Context) error {
	for _, l := range c.waits {
		if err := c.t.awaitHolder(ctx, l.holder, l.returned); err != nil {
			return err
		}
	}
	if c.scope.isEmpty() {
		return nil
	}
	return c.t.awaitTakeover(ctx)
}

// Outcome is what has become of a change.
type Outcome uint8

// The outcomes.
const (
	NotProposed Outcome = iota
	Applied
	MovedDir  // it was applied, and may have given a directory another path
	Uncertain // it may yet be committed
)

// End lets leases be granted again.
func (c *Change) End(o Outcome) {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	all, s := &c.t.pending, &c.scope
	all.dirs.remove(c.writer, s.Dirs)
	all.files.remove(c.writer, s.Files)
	all.trees.remove(c.writer, s.tops())
	if all.count--; c.number <= all.moved {
		all.misplaced--
	}
	if o == Uncertain && !s.isEmpty() {
		all.uncertain = all.last
	} else if (o == Applied || o == MovedDir) && all.uncertain > 0 && c.number > all.uncertain { // the log has it behind them
		all.uncertain, o = 0, MovedDir // as one of them may have
	}
	if o == MovedDir {
		all.moved, all.misplaced = all.last, all.count
	}
}

// Stalled reports whether no lease is granted until some change is committed.
func (t *Table) Stalled() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.pending.uncertain > 0
}
