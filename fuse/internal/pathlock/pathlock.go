// Package pathlock orders the requests of a writable mount that concern the same paths. The kernel
// names files by node and the cluster by path, and a rename changes which path a node has.
//
// Conflicting locks are granted in the order of arrival, so nobody starves. A request takes all its
// paths with one lock, so there is no deadlock.
package pathlock

import (
	"slices"
	"sync"

	"millrace/internal/nspath"
)

// Mode is what a request does with its paths.
type Mode uint8

const (
	// Read needs the path to stay that of its node. It conflicts only with Move.
	Read Mode = iota
	// Change creates a name, sets its attributes, or begins, commits or ends its draft. It also
	// conflicts with another Change of the same path.
	Change
	// Move renames or removes a name. It conflicts with every lock at or below it.
	Move
)

// Table holds the locks of one mount. The zero value is ready for use.
type Table struct {
	mu       sync.Mutex
	queue    []*Lock
	changing chan struct{} // made by Changing, and closed by the next lock that is not Read
}

// Lock is the lock of one request on one or two paths.
type Lock struct {
	Path, Second string // empty for none

	table *Table
	mode  Mode

	// Guarded by table.mu.
	granted  bool
	released chan struct{} // made by the first waiter
}

// Lock waits for all earlier locks that conflict with this one.
func (t *Table) Lock(mode Mode, path, second string) *Lock {
	l := &Lock{table: t, mode: mode, Path: path, Second: second}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.queue = append(t.queue, l)
	if mode != Read && t.changing != nil {
		close(t.changing)
		t.changing = nil
	}
	for i := 0; t.queue[i] != l; i++ {
		if before := t.queue[i]; before.excludes(l) || l.excludes(before) {
			t.await(before)
			i = -1
		}
	}
	l.granted = true
	return l
}

// Changing returns a channel that is closed as soon as any lock but Read is held or waited for.
func (t *Table) Changing() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if slices.ContainsFunc(t.queue, func(l *Lock) bool { return l.mode != Read }) {
		now := make(chan struct{})
		close(now)
		return now
	}
	if t.changing == nil {
		t.changing = make(chan struct{})
	}
	return t.changing
}

// AwaitMove waits for a rename or removal of p that has begun.
func (t *Table) AwaitMove(p string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := slices.IndexFunc(t.queue, func(l *Lock) bool { return l.granted && l.moves(p) }); i >= 0 {
		t.await(t.queue[i])
	}
}

// await gives up t.mu until l is unlocked.
func (t *Table) await(l *Lock) {
	if l.released == nil {
		l.released = make(chan struct{})
	}
	t.mu.Unlock()
	<-l.released
	t.mu.Lock()
}

func (l *Lock) excludes(other *Lock) bool {
	return l.moves(other.Path) || l.moves(other.Second) ||
		l.mode == Change && other.mode == Change && l.Path == other.Path
}

func (l *Lock) moves(p string) bool {
	covers := func(top string) bool { return top != "" && nspath.Within(p, top) }
	return l.mode == Move && p != "" && (covers(l.Path) || covers(l.Second))
}

// Unlock releases the lock, which may be nil.
func (l *Lock) Unlock() {
	if l == nil {
		return
	}
	t := l.table
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.Index(t.queue, l)
	t.queue = slices.Delete(t.queue, i, i+1)
	if l.released != nil {
		close(l.released)
	}
}
