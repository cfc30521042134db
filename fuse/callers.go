package fuse

import (
	"path"
	"sync"
	"time"
)

const (
	// callerTimeout is for how long somebody is known who was sent to look
	// again; the kernel does so at once.
	callerTimeout = 2 * time.Second
	// maxCallers bounds those who are known.
	maxCallers = 1024
)

// callers are the threads that were sent to look a path up again, for the
// kernel does that once for each call of a program: who comes back is to get an
// answer that is good for the program. It is safe for concurrent use.
type callers struct {
	mu   sync.Mutex
	sent map[caller]time.Time // until when they are known
}

// caller is a thread and what it asked about. Threads that this process cannot
// see are all 0.
type caller struct {
	pid  uint32
	path string
}

// cameBack reports whether a thread was sent to look at a path again a moment
// ago. If not, it is sent now.
func (c *callers) cameBack(pid uint32, path string) bool {
	k, now := caller{pid, path}, time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Before(c.sent[k]) {
		if pid != 0 { // else another of them may come back, too
			delete(c.sent, k)
		}
		return true
	}
	if c.sent == nil || len(c.sent) >= maxCallers {
		c.sent = make(map[caller]time.Time) // they have come back long ago, or never will
	}
	c.sent[k] = now.Add(callerTimeout)
	return false
}

// sentBack is callers for a tree, where a path may have changed, and where the lookup has to know
// what the thread came for. It is safe for concurrent use.
type sentBack struct {
	mu  sync.Mutex
	all map[errand]sending
}

// errand is a thread, and either the last name of its path or the node of a directory on it.
type errand struct {
	pid  uint32
	name string
	dir  uint64
}

type sending struct {
	until   time.Time
	toWrite bool
}

// openAfterLookup is how soon an OPEN follows the lookup of the same call. A later one is of
// another call, which may be sent back again.
const openAfterLookup = 250 * time.Millisecond

// put enters a thread. The lock is held.
func (s *sentBack) put(e errand, toWrite bool) {
	if s.all == nil || len(s.all) >= maxCallers {
		s.all = make(map[errand]sending) // they have come back long ago, or never will
	}
	s.all[e] = sending{time.Now().Add(callerTimeout), toWrite}
}

func (s *sentBack) add(pid uint32, p string, toWrite bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.put(errand{pid: pid, name: path.Base(p)}, toWrite)
}

// addOnce reports whether a thread is to be sent back from a directory. One that comes to it again
// has not found it by its name.
func (s *sentBack) addOnce(pid uint32, dir uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := errand{pid: pid, dir: dir}
	if time.Now().Before(s.all[e].until) {
		return false
	}
	s.put(e, false)
	return true
}

// looksUp notes a lookup that was just answered, and reports whether it is that of a thread which was
// sent back from an open for writing.
func (s *sentBack) looksUp(pid uint32, name string) (toWrite bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e, now := errand{pid: pid, name: name}, time.Now()
	x := s.all[e]
	if !now.Before(x.until) {
		return false
	}
	if soon := now.Add(openAfterLookup); soon.Before(x.until) {
		s.all[e] = sending{soon, x.toWrite}
	}
	return x.toWrite
}

// arrived reports whether a thread was sent back, and forgets that. Threads that this process
// cannot see are all 0, and another of them may come back too.
func (s *sentBack) arrived(pid uint32, p string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := errand{pid: pid, name: path.Base(p)}
	sent := time.Now().Before(s.all[e].until)
	if pid != 0 {
		delete(s.all, e)
	}
	return sent
}
