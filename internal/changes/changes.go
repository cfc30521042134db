// Package changes records when paths were last invalidated, so that a cache can tell at each
// use whether an entry is older than that. An invalidation searches and removes nothing, and an
// answer that was in flight at that moment is checked like any other.
//
// Paths are absolute and clean. A stamp is any number that grows with time: an
// index of a log, or the reading of a clock.
//
// Invariants:
//   - A change is never missed. Memory is bounded: when old changes are forgotten,
//     all paths count as changed at the latest of them.
//   - A question about a stamp that no change followed takes no lock. No question
//     allocates.
package changes

import (
	"iter"
	"strings"
	"sync"
	"sync/atomic"
)

const (
	// generationBytes bounds each of the two generations of a Record.
	generationBytes = 8 << 20
	// markBytes is what a path costs beside its text.
	markBytes = 80
)

// Record holds the latest changes. The zero value is empty. It is safe for
// concurrent use.
type Record struct {
	last atomic.Uint64

	mu         sync.RWMutex
	young, old generation
	floor      uint64 // the latest stamp that was forgotten
}

type generation struct {
	marks map[string]mark
	bytes int
	last  uint64
}

// mark says when a path changed by itself, with all below it, and when anything
// below it did.
type mark struct{ self, tree, below uint64 }

// Add enters that single paths and whole trees changed.
func (r *Record) Add(stamp uint64, paths, trees []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.young.marks == nil || r.young.bytes > generationBytes {
		r.floor = max(r.floor, r.old.last)
		r.old, r.young = r.young, generation{marks: make(map[string]mark)}
	}
	stamp = max(stamp, r.last.Load())
	for _, p := range paths {
		r.young.add(p, mark{self: stamp}, stamp)
	}
	for _, p := range trees {
		r.young.add(p, mark{tree: stamp}, stamp)
	}
	r.young.last = stamp
	r.last.Store(stamp)
}

func (g *generation) add(p string, m mark, stamp uint64) {
	for at := range Upward(p) {
		was, known := g.marks[at]
		if !known {
			g.bytes += markBytes + len(p) // at keeps all of p alive
		}
		g.marks[at] = mark{max(was.self, m.self), max(was.tree, m.tree), max(was.below, m.below)}
		m = mark{below: stamp}
	}
}

// Last returns the stamp of the latest change; 0 if there was none.
func (r *Record) Last() uint64 { return r.last.Load() }

// At reports whether p itself changed after a stamp. That outdates the answer that
// p is a directory.
func (r *Record) At(p string, stamp uint64) bool {
	return stamp < r.Last() && stamp < r.latest(p, false)
}

// Within reports whether p or anything below it changed after a stamp. That outdates
// all other answers: the listing of p, that it is a file, that it is missing.
func (r *Record) Within(p string, stamp uint64) bool {
	return stamp < r.Last() && stamp < r.latest(p, true)
}

// LastWithin returns the stamp of the latest change at or below p.
func (r *Record) LastWithin(p string) uint64 { return r.latest(p, true) }

func (r *Record) latest(p string, below bool) uint64 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	young, old := r.young.marks[p], r.old.marks[p]
	stamp := max(r.floor, young.self, old.self)
	if below {
		stamp = max(stamp, young.below, old.below)
	}
	for at := range Upward(p) {
		stamp = max(stamp, r.young.marks[at].tree, r.old.marks[at].tree)
	}
	return stamp
}

// Upward yields p and then the directories above it, "/" last.
func Upward(p string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for at := p; yield(at) && len(at) > 1; {
			at = at[:max(strings.LastIndexByte(at, '/'), 1)]
		}
	}
}
