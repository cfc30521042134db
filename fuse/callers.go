package fuse

import (
	"maps"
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

// served ends the call for which a thread may have been sent back, so that its next one is not
// taken for the same.
func (c *callers) served(pid uint32, path string) {
	if pid != 0 {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.sent, caller{pid, path})
	}
}

// sentBack is callers for a tree, where a path may have changed, and where the lookup has to know
// what the thread came for. It is safe for concurrent use.
type sentBack struct {
	mu  sync.Mutex
	all map[errand]sending
}

// errand is a thread, and either the last name of its path or a node on it.
type errand struct {
	pid  uint32
	name string
	node uint64
}

type sending struct {
	until   time.Time
	toWrite bool
}

// openAfterLookup is how soon an OPEN follows the lookup of the same call. A later one is of
// another call, which may be sent back again.
const openAfterLookup = 250 * time.Millisecond

// put enters a thread. The lock is held.
func (s *sentBack) put(e errand, x sending) {
	if now := time.Now(); len(s.all) >= maxCallers {
		maps.DeleteFunc(s.all, func(_ errand, x sending) bool { return !now.Before(x.until) })
	}
	if s.all == nil || len(s.all) >= maxCallers {
		s.all = make(map[errand]sending)
	}
	s.all[e] = x
}

func (s *sentBack) add(pid uint32, p string, toWrite bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.put(errand{pid: pid, name: path.Base(p)}, sending{time.Now().Add(callerTimeout), toWrite})
}

// addOnce reports whether a thread is to be sent back from a directory. One that comes to it again
// has not found it by its name.
func (s *sentBack) addOnce(pid uint32, dir uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := errand{pid: pid, node: dir}
	if time.Now().Before(s.all[e].until) {
		return false
	}
	s.put(e, sending{until: time.Now().Add(callerTimeout)})
	return true
}

// wants reports whether a thread was sent back for a name, and whether it came to write.
func (s *sentBack) wants(pid uint32, name string) (sent, toWrite bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.all[errand{pid: pid, name: name}]
	sent = time.Now().Before(x.until)
	return sent, sent && x.toWrite
}

// found notes the node that a thread which was sent back has looked up.
func (s *sentBack) found(pid uint32, name string, node uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	soon := time.Now().Add(openAfterLookup)
	if pid != 0 { // threads that this process cannot see are all 0, and another may come back too
		// The kernel looks the name up once more if its node has changed.
		if e := (errand{pid: pid, name: name}); soon.Before(s.all[e].until) {
			s.put(e, sending{soon, s.all[e].toWrite})
		}
	}
	s.put(errand{pid: pid, node: node}, sending{until: soon})
}

// arrived reports whether a thread that opens a node, or with 0 makes a name, was sent back. Only
// one that is known may come back without a lookup, as by a descriptor in /proc.
func (s *sentBack) arrived(pid uint32, p string, node uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	byName, byNode, now := errand{pid: pid, name: path.Base(p)}, errand{pid: pid, node: node}, time.Now()
	sent := now.Before(s.all[byNode].until) || (pid != 0 || node == 0) && now.Before(s.all[byName].until)
	if pid != 0 {
		delete(s.all, byName)
		delete(s.all, byNode)
	}
	return sent
}
