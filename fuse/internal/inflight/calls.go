// Package inflight owns the requests under way. It passes them through the mount's gate (gate.go), and
// lets a program be killed while a hard mount waits for the cluster.
//
// The kernel keeps even a killed process until its request is answered. A change cannot be canceled for
// that, since the mount must learn its outcome. So the request is answered with EINTR while its handler
// goes on, as an orphan.
//
// Invariants:
//   - A change that a crashed process may have made is not made again: it fails (resent.go).
//   - Only a request of a process that is dying becomes an orphan.
//   - What the kernel's lock of a node would have kept behind an orphan stays behind it, and so do the node's
//     FLUSH, RELEASE and FORGET, and any unlock. Reads never wait, since an orphan may need their pages.
//   - The lookups and opens that an orphan yields are taken back, except for the nodes of one page of a listing.
package inflight

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/kernel"
	"millrace/internal/wait"
)

// grace is how long a dying process waits for its first request.
const grace = time.Second

// order is how a request relates to the orphans of its nodes.
type order uint8

const (
	unordered order = iota
	shared          // it waits for those that are exclusive
	exclusive       // likewise
	locking         // it waits for those that close or unlock: the kernel uses the IDs of lock owners again
	closing         // it waits for all, and is made even if it becomes an orphan meanwhile
	unlocking       // as closing, and it waits for the changes of other nodes too, which the lock may protect
)

// Calls are the requests under way.
type Calls struct {
	Crash *Crash // nil unless this process follows one

	gate      *kernel.Gate
	killable  bool
	postponed sync.WaitGroup

	mu      sync.Mutex
	running map[*call]struct{}
	orphans map[*call]struct{}
}

// Wrap returns a file system whose requests pass a gate. Killable ones need Calls.Run.
func Wrap(inner gofuse.RawFileSystem, gate *kernel.Gate, killable bool, isLocked func(handle uint64) bool) (gofuse.RawFileSystem, *Calls) {
	s := &Calls{gate: gate, killable: killable, running: map[*call]struct{}{}, orphans: map[*call]struct{}{}}
	return wrapper{inner, s, isLocked}, s
}

// Wait follows the last request, and returns when all handlers have.
func (s *Calls) Wait() { s.postponed.Wait() }

// call is one request.
type call struct {
	order     order
	unique    uint64
	thread    uint32
	nodes     [2]uint64 // may be the same
	interrupt <-chan struct{}
	began     time.Time

	behind []*call
	killed chan struct{} // closed when it becomes an orphan; nil unless it then stops waiting
	done   chan struct{} // of an orphan
}

func newCall(o order, interrupt <-chan struct{}, in *gofuse.InHeader) *call {
	return &call{order: o, unique: in.Unique, thread: in.Pid, nodes: [2]uint64{in.NodeId, in.NodeId}, interrupt: interrupt}
}

func (c *call) and(node uint64) *call {
	c.nodes[1] = node
	return c
}

func (c *call) follows(orphan *call) bool {
	related := slices.Contains(orphan.nodes[:], c.nodes[0]) || slices.Contains(orphan.nodes[:], c.nodes[1])
	switch c.order {
	case shared, exclusive:
		return related && orphan.order == exclusive
	case locking:
		return related && orphan.frees()
	case closing:
		return related
	case unlocking:
		return related || orphan.order == exclusive || orphan.frees()
	default:
		return false
	}
}

func (c *call) frees() bool { return c.order == closing || c.order == unlocking }

// awaitTurn reports false if the call is not to be made any more.
func (c *call) awaitTurn() bool {
	for _, orphan := range c.behind {
		select {
		case <-orphan.done:
		case <-c.killed:
			return false
		}
	}
	return true
}

func (c *call) isDying() bool {
	return kernel.IsKilled(c.interrupt, c.thread) || c.frees() && kernel.ExitsBySignal(c.thread)
}

// enqueue reports whether a call has to wait. The lock is held.
func (s *Calls) enqueue(c *call) bool {
	for orphan := range s.orphans {
		if c.follows(orphan) {
			c.behind = append(c.behind, orphan)
		}
	}
	return len(c.behind) > 0
}

// do answers a request by its handler. undo follows the success of an orphan.
func (s *Calls) do(c *call, handler func() gofuse.Status, undo ...func()) gofuse.Status {
	s.enter()
	defer s.gate.Leave()
	if c.order == exclusive && s.mayBeDone(c.unique) {
		return gofuse.EIO
	}
	if !s.killable {
		return handler()
	}
	return s.track(new(*c), handler, undo) // the copy keeps other calls off the heap
}

func (s *Calls) track(c *call, handler func() gofuse.Status, undo []func()) (status gofuse.Status) {
	c.began = time.Now()
	s.mu.Lock()
	if s.running[c] = (struct{}{}); s.enqueue(c) && !c.frees() {
		c.killed = make(chan struct{})
	}
	s.mu.Unlock()
	defer func() { // also after a panic, from which go-fuse recovers
		s.mu.Lock()
		delete(s.running, c)
		if s.mu.Unlock(); c.done == nil {
			return
		}
		defer s.endOrphan(c)
		for i := 0; i < len(undo) && status == gofuse.OK; i++ {
			undo[i]()
		}
		status = gofuse.EINTR
	}()
	if status = gofuse.EINTR; c.awaitTurn() {
		status = handler()
	}
	return status
}

// deferred runs the handler of a request that needs no outcome, in the background if it has to wait.
func (s *Calls) deferred(o order, node uint64, handler func()) {
	c := &call{order: o, nodes: [2]uint64{node, node}}
	s.mu.Lock()
	if !s.enqueue(c) {
		s.mu.Unlock()
		handler()
		return
	}
	defer s.mu.Unlock()
	s.beginOrphan(c)
	s.gate.Extend()
	s.postponed.Go(func() {
		defer s.gate.Leave()
		defer s.endOrphan(c)
		c.awaitTurn()
		handler()
	})
}

// beginOrphan is called with the lock held.
func (s *Calls) beginOrphan(c *call) {
	delete(s.running, c)
	if s.orphans[c], c.done = (struct{}{}), make(chan struct{}); c.killed != nil {
		close(c.killed)
	}
}

func (s *Calls) endOrphan(c *call) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.orphans, c)
	close(c.done)
}

// Run has interrupt answer the requests of dying processes, until ctx ends.
func (s *Calls) Run(ctx context.Context, interrupt func(unique uint64) error) {
	for wait.For(ctx, kernel.WatchInterval) == nil {
		for _, c := range s.overdue() {
			if c.isDying() {
				s.mu.Lock()
				if _, ok := s.running[c]; ok && interrupt(c.unique) == nil {
					s.beginOrphan(c)
				}
				s.mu.Unlock()
			}
		}
	}
}

func (s *Calls) overdue() []*call {
	s.mu.Lock()
	defer s.mu.Unlock()
	dying := make(map[uint32]bool)
	for orphan := range s.orphans {
		dying[orphan.thread] = true
	}
	return slices.DeleteFunc(slices.Collect(maps.Keys(s.running)), func(c *call) bool { return time.Since(c.began) < grace && !dying[c.thread] })
}
