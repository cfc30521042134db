package tier

import (
	"encoding/binary"
	"math"
	"sync"
	"time"

	"millrace/block"
)

const (
	// historySlots bounds the files whose reads are remembered. They take 24 bytes each.
	historySlots = 1 << 20
	// sameRead is for how long further reads of a file count as the same, such as those of a host's ranks.
	sameRead seconds = 1

	// A read of a file of the previous pass adds one to the run, up to twice longRun, and any other takes
	// runPenalty off. Two hosts that share out each epoch reach longRun in less than 1 % of their reads.
	longRun, runPenalty = 8, 4
	// A pass of fewer than longPass files must be repeated twice: a loader may scan its next shards, and then read them.
	longPass = 64
	// A file is popular if it was read popularLead more times than twice the mean, which follows the last meanReads.
	popularLead, meanReads = 5, 64
)

// SharedFor is how long a file counts as shared after several hosts were last seen reading it.
const SharedFor = time.Minute

// history remembers this host's reads of files from other hosts, and finds those that it
// reads more often than a shuffle among the hosts explains. A file displaces the one that has its slot,
// which only delays that one's admission. It is safe for concurrent use.
//
// It divides the reads into passes: a pass ends when one of its files is read again. So in training a
// pass is an epoch, however long that takes. If N hosts share out the files, one in N of a host's reads
// is of a file of its previous pass. If the host reads the whole data set, all are.
type history struct {
	mu                sync.Mutex
	slots             []fileReads // nil before the first read
	current, previous readPass
	run               int     // see longRun
	rereads           bool    // the run says that the previous pass is being read again, and that fits
	mean              float64 // of how often the recent files had been read
}

type readPass struct {
	number uint16
	files  int
	bytes  int64
}

type fileReads struct {
	tag            uint32
	last, previous seconds
	evictsBefore   seconds
	shared         seconds // when several hosts last read it
	pass           uint16  // of the last read
	count          uint8
	wanted         bool // there is evidence for a copy
	again          bool // the last read was of a file of the previous pass
}

// slot returns the entry of a file, which is empty if another file had it. mu is held.
func (h *history) slot(id block.FileID) *fileReads {
	if h.slots == nil {
		h.slots = make([]fileReads, historySlots)
	}
	r, tag := &h.slots[binary.LittleEndian.Uint32(id[8:])%historySlots], binary.LittleEndian.Uint32(id[12:])
	if r.tag != tag {
		*r = fileReads{tag: tag}
	}
	return r
}

// add enters a read, unless it counts as the one before. It reports whether that is evidence for a copy,
// on a host with room for so many bytes of copies, and when the first of the last three reads was, or 0.
func (h *history) add(f File, now seconds, room int64) (since seconds, evidence bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.slot(f.ID)
	known := r.count > 0
	if known && now-r.last <= sameRead || f.Length > room { // what is never copied would end pass after pass
		return 0, false
	}
	if known && r.pass == h.current.number {
		h.previous, h.current = h.current, readPass{number: h.current.number + 1}
	}
	h.current.files++
	h.current.bytes += f.Length
	again := known && r.pass == h.previous.number
	if again {
		h.run = min(h.run+1, 2*longRun)
	} else {
		h.run = max(h.run-runPenalty, 0)
	}
	h.rereads = again && (r.again || h.previous.files >= longPass) && h.run >= min(longRun, h.previous.files) && h.previous.bytes <= room
	count := min(r.count, math.MaxUint8-1) + 1
	h.mean += (float64(count) - h.mean) / meanReads
	since, *r = r.previous, fileReads{tag: r.tag, last: now, previous: r.last, pass: h.current.number, count: count, again: again}
	return since, h.rereads || float64(count) >= 2*h.mean+popularLead
}

// share marks a file as one that several hosts read. It reports whether that is news.
func (h *history) share(id block.FileID, now seconds) (isNew bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.slot(id)
	isNew, r.shared, r.wanted = r.shared == 0 || now-r.shared > seconds(SharedFor/time.Second), now, true
	return isNew
}

// want asks for a copy of a file until its next read. The copy may evict others that were last read before a time.
func (h *history) want(id block.FileID, evictsBefore seconds) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.slot(id)
	r.wanted, r.evictsBefore = true, max(r.evictsBefore, evictsBefore)
}

// wanted returns what want was told. While the previous pass is being read again, all the rest of it is wanted too.
func (h *history) wanted(id block.FileID) (evictsBefore seconds, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.slot(id)
	return r.evictsBefore, r.wanted || h.rereads && r.count > 0 && r.pass == h.previous.number
}
