package tier

import (
	"encoding/binary"
	"sync"

	"millrace/block"
)

// historySlots bounds the files whose reads are remembered. They take 16 bytes each.
const historySlots = 1 << 20

// history remembers the last reads of files that need not be cached. A file displaces the one that has
// its slot, which only delays that one's admission. It is safe for concurrent use.
type history struct {
	mu    sync.Mutex
	slots []fileReads // nil before the first read
}

type fileReads struct {
	tag            uint32
	last, previous seconds
	evictsBefore   seconds
}

// slot returns the place of a file, and the tag that it has there. mu is held.
func (h *history) slot(id block.FileID) (*fileReads, uint32) {
	if h.slots == nil {
		h.slots = make([]fileReads, historySlots)
	}
	return &h.slots[binary.LittleEndian.Uint32(id[8:])%historySlots], binary.LittleEndian.Uint32(id[12:])
}

// add enters a read, unless there is one at that time. It returns when the first of the last three was, or 0.
func (h *history) add(id block.FileID, now seconds) (since seconds, counted bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r, tag := h.slot(id)
	if r.tag != tag {
		*r = fileReads{}
	}
	if r.last >= now {
		return 0, false
	}
	since, *r = r.previous, fileReads{tag: tag, last: now, previous: r.last}
	return since, true
}

// allow lets a file evict what was last read before a time, until its next read.
func (h *history) allow(id block.FileID, before seconds) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r, tag := h.slot(id); r.tag == tag {
		r.evictsBefore = before
	}
}

// allowed returns the time of allow, or 0.
func (h *history) allowed(id block.FileID) seconds {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r, tag := h.slot(id); r.tag == tag {
		return r.evictsBefore
	}
	return 0
}
