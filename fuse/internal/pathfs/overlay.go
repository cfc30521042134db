package pathfs

import (
	"bytes"
	"context"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"millrace/fuse/internal/kernel"
)

// An overlay over the mount holds the node that a name had when it was first
// used there. It asks whether the name still stands for that node, as the kernel
// does for every name, but cannot take another: then its programs get ESTALE for
// as long as it remembers the name. While the kernel has several nodes of a path,
// since a file is open at an old version, an overlay is to get its own.

// asksForOverlay reports whether the LOOKUP that a thread waits for is such a
// question of an overlay.
func asksForOverlay(ctx context.Context, pid uint32) bool {
	stack := kernelStack(ctx, pid)
	return bytes.Contains(stack, []byte(" ovl_")) && bytes.Contains(stack, []byte(" fuse_dentry_revalidate"))
}

// opensForOverlay reports whether the OPEN that a thread waits for is for a file of
// an overlay.
func opensForOverlay(ctx context.Context, pid uint32) bool {
	return bytes.Contains(kernelStack(ctx, pid), []byte(" ovl_"))
}

const (
	// A thread has no stack to show until it sleeps, which it is about to do.
	stackTimeout = 2 * time.Millisecond
	stackPause   = 20 * time.Microsecond
)

// kernelStack returns the names of the kernel's functions in which a thread waits for
// an answer. Requests do not tell through what they come; the stack does, to root. It
// is empty if it cannot be had.
func kernelStack(ctx context.Context, pid uint32) []byte {
	name := "/proc/" + strconv.FormatUint(uint64(pid), 10) + "/stack"
	ctx, cancel := context.WithTimeout(ctx, stackTimeout)
	defer cancel()
	pause := time.NewTicker(stackPause)
	defer pause.Stop()
	for {
		stack, err := os.ReadFile(name)
		if err != nil || bytes.Contains(stack, []byte(" fuse_")) {
			return stack
		}
		select {
		case <-pause.C:
		case <-ctx.Done(): // on a busy host the time may have passed while this goroutine did not run
			stack, _ = os.ReadFile(name)
			return stack
		}
	}
}

// overlays remembers which nodes overlays were given, for where there are several
// it may be the wrong one. The kernel gives that back at once, and asks a second
// time. It is safe for concurrent use.
type overlays struct {
	count atomic.Int32 // of given

	mu    sync.Mutex
	given map[caller]givenNode
}

// maxCallers bounds the nodes that overlays remembers.
const maxCallers = 1024

// caller is a thread and what it asked about.
type caller struct {
	pid  uint32
	path string
}

type givenNode struct {
	id      uint64
	refused bool
	until   time.Time
}

// refused returns the node that a thread was given for a path and that came
// back; 0 if there is none.
func (o *overlays) refused(pid uint32, path string) uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	if g := o.given[caller{pid, path}]; g.refused && time.Now().Before(g.until) {
		return g.id
	}
	return 0
}

// give notes which node a thread is given for a path.
func (o *overlays) give(pid uint32, path string, id uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.given == nil || len(o.given) >= maxCallers {
		o.given = make(map[caller]givenNode)
	}
	o.given[caller{pid, path}] = givenNode{id: id, until: time.Now().Add(kernel.RetryTimeout)}
	o.count.Store(int32(len(o.given)))
}

// takeBack notes that the kernel gave a node back.
func (o *overlays) takeBack(id uint64) {
	if o.count.Load() == 0 {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for k, g := range o.given {
		switch {
		case g.id == id:
			g.refused = true
			o.given[k] = g
		case time.Now().After(g.until):
			delete(o.given, k)
		}
	}
	o.count.Store(int32(len(o.given)))
}

// held returns the node of a path that an overlay holds, and counts a reference
// to it; nil if there is none.
func (o *overlays) held(t *table, path string, pid uint32) *node {
	n := t.hold(path, o.refused(pid, path))
	if n != nil {
		o.give(pid, path, n.id)
	}
	return n
}

// has reports whether the kernel has a node of a path.
func (t *table) has(path string) bool {
	_, s := t.shard(path)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byPath[path] != nil
}

// hold returns the node of a path that an overlay is likely to hold, and counts a
// reference of the kernel to it: one that an overlay opened, else the oldest, but
// not the one of that ID if there is another. It is nil if there is none.
func (t *table) hold(path string, not uint64) *node {
	_, s := t.shard(path)
	s.mu.Lock()
	defer s.mu.Unlock()
	var best *node
	for n := s.byPath[path]; n != nil; n = n.older {
		if best == nil || best.id == not || n.id != not && (n.held || !best.held) {
			best = n
		}
	}
	if best != nil && best.id != kernel.RootID {
		best.lookups++
		t.record(best)
	}
	return best
}

// holds notes that an overlay has opened a node.
func (t *table) holds(n *node) {
	s := t.lock(n)
	defer s.mu.Unlock()
	n.held = true
	t.record(n)
}
