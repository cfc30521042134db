package fuse

import (
	"slices"
	"strings"
	"sync"
)

// purpose is what a request does with the paths that it claims.
type purpose uint8

const (
	// toLook needs the path to stay that of its node. It waits for toMove alone.
	toLook purpose = iota
	// toChange makes a name, sets its attributes, or begins, commits or ends its draft.
	toChange
	// toMove renames or removes a name with all that is below it.
	toMove
)

// target is a name in the directory of a node, or without a name the node itself.
type target struct {
	node *node
	name string
}

func (t target) path() string {
	switch {
	case t.node == nil:
		return ""
	case t.name == "":
		return t.node.path()
	default:
		return join(t.node.path(), t.name)
	}
}

// isBelow reports whether p lies in the tree of dir, and is not dir itself.
func isBelow(p, dir string) bool {
	return len(p) > len(dir) && strings.HasPrefix(p, dir) && (dir == "/" || p[len(dir)] == '/')
}

// claims orders the requests that concern the same paths, first come first served: the
// kernel speaks of nodes and the cluster of paths, and a rename changes which is which.
// A request has one claim at a time, and none while it has pages locked. Waits end since
// those who hold claims wait only for calls that end with the mount. The zero value is
// ready for use.
type claims struct {
	mu    sync.Mutex
	queue []*claim
}

// claim is the right of one request to one or two paths.
type claim struct {
	of           *claims
	purpose      purpose
	path, second string

	// Guarded by of.mu.
	granted  bool
	released chan struct{} // made by the first who waits
}

// take waits for the path of a target.
func (q *claims) take(p purpose, t target) *claim { return q.takeBoth(p, t, target{}) }

// takeBoth waits for the paths of two targets.
func (q *claims) takeBoth(p purpose, first, second target) *claim {
	for {
		c := &claim{of: q, purpose: p, path: first.path(), second: second.path()}
		q.mu.Lock()
		q.queue = append(q.queue, c)
		for i := 0; q.queue[i] != c; i++ {
			if before := q.queue[i]; before.excludes(c) || c.excludes(before) {
				q.await(before)
				i = -1
			}
		}
		c.granted = true
		q.mu.Unlock()
		if c.path == first.path() && c.second == second.path() {
			return c
		}
		c.release() // it was renamed meanwhile
	}
}

// awaitMove waits for a rename or removal of p that has begun.
func (q *claims) awaitMove(p string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if i := slices.IndexFunc(q.queue, func(c *claim) bool { return c.granted && c.moves(p) }); i >= 0 {
		q.await(q.queue[i])
	}
}

// await gives up q.mu until c is released.
func (q *claims) await(c *claim) {
	if c.released == nil {
		c.released = make(chan struct{})
	}
	q.mu.Unlock()
	<-c.released
	q.mu.Lock()
}

func (c *claim) excludes(other *claim) bool {
	return c.moves(other.path) || c.moves(other.second) ||
		c.purpose == toChange && other.purpose == toChange && c.path == other.path
}

func (c *claim) moves(p string) bool {
	covers := func(top string) bool { return top != "" && (p == top || isBelow(p, top)) }
	return c.purpose == toMove && (covers(c.path) || covers(c.second))
}

func (c *claim) release() {
	q := c.of
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.queue, c)
	q.queue = slices.Delete(q.queue, i, i+1)
	if c.released != nil {
		close(c.released)
	}
}
