package treefs

import (
	"syscall"
	"time"
)

// An OPEN cannot tell the kernel a size, and a page fault beyond the size that it has is SIGBUS. So who
// opens a file that has grown is sent back to look it up.

// kernelSize is what is known of a node's size in the kernel, which ignores an answer that an
// invalidation has crossed. The node's lock guards it.
type kernelSize struct {
	bytes                       int64
	version                     uint64 // whose size it was told last
	retold                      bool   // it was told another one before, and may not have taken the later answer
	grown, invalidated, retried time.Time
}

func (s *kernelSize) tell(bytes int64, version uint64) {
	if bytes > s.bytes {
		s.grown = time.Now()
	}
	s.bytes, s.version, s.retold = bytes, version, s.retold || s.version != version
}

func (s *kernelSize) mayBeBelow(bytes int64) bool {
	crossed := s.invalidated.After(s.retried) && s.grown.Sub(s.invalidated).Abs() < cacheTimeout
	return bytes > s.bytes || crossed
}

// hasOldSize reports whether the kernel may have the size of another version. The caller then drops it.
func (n *node) hasOldSize() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	old := n.size.retold || n.size.version != n.version.Inode().Version
	n.size.version, n.size.retold = n.version.Inode().Version, false
	return old
}

// needsLookup reports whether a file that was opened and can be mapped may be longer than the kernel knows.
func (t *FS) needsLookup(n *node, pid, flags uint32) bool {
	n.mu.Lock()
	needs := flags&syscall.O_ACCMODE != syscall.O_WRONLY && n.unsaved == nil && n.size.mayBeBelow(n.version.Size)
	if needs {
		n.size.retried = time.Now()
	}
	if n.mu.Unlock(); needs {
		t.awaitDropped(n)
		t.Entries.Drop(n.path())
		t.Retries.Found(pid, "", n.id) // it may return by a link
	}
	return needs
}

// recheck is dropAttr for an invalidation by the leader. Unless somebody waits for that, the attributes of
// a file in use are left to expire, so that the answers about its size count.
func (t *FS) recheck(n *node, awaited bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if awaited || n.version == nil && time.Since(n.size.retried) > cacheTimeout {
		t.dropAttr(n)
		n.size.invalidated = time.Now()
	}
}
