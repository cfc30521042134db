package fuse

import (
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
