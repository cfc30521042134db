package cacheworker

import (
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/dgraph-io/ristretto/v2"
	"github.com/prometheus/client_golang/prometheus"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
	"millrace/tier"
)

const (
	// maxHotFile is the longest file that is kept: what leaves together with the end
	// of its answer. For longer ones sendfile costs no more than memory does.
	maxHotFile = 16 << 10
	// hotReads is at which read a file is taken in. If that fails it is tried again
	// after as many more, since it costs a copy of the file.
	hotReads = 16
	// hotCounters is how many files are counted at a time.
	hotCounters = 1 << 16
	// hotOverhead is what a file takes beside its bytes.
	hotOverhead = 256
	// hotFileSize is a guess, for the number of ristretto's own counters.
	hotFileSize = 4 << 10
)

// hotFiles keeps the bytes of the small files that other hosts read most in the
// worker's memory. To send them from there costs less than from the cache
// directory, even where the kernel has that in memory.
//
// Only the tier knows what is cached. It is asked at each read, and bytes are served from here
// only if it has the same ones at that moment. So readers are not affected by ristretto
// admitting and evicting asynchronously: a file that is freed, evicted, replaced or damaged is
// not served from here, even if it arrives here later.
type hotFiles struct {
	tier *tier.Store
	most int64 // bytes; 0 switches all of it off
	hits atomic.Int64

	// reads count the reads of files that are not here, each file in the place
	// that its ID says. One that comes to the place of another lowers that one's
	// count, and takes the place at 0: among many that are read in turn, none
	// gets far.
	reads []atomic.Uint64

	// openMu is held to open and close the cache, and by drop, which the tier may
	// cause at any time. All others are there only while it is open.
	openMu sync.RWMutex
	cache  *ristretto.Cache[uint64, *hotFile] // nil while it is not open
}

// hotFile is never changed.
type hotFile struct {
	id    block.FileID
	bytes []byte
	crc   uint32
}

func newHotFiles(store *tier.Store, most int64) *hotFiles {
	h := &hotFiles{tier: store, most: most}
	if most > 0 {
		h.reads = make([]atomic.Uint64, hotCounters)
	}
	return h
}

// register makes metrics of what is served from here, and of the memory it takes.
func (h *hotFiles) register(reg prometheus.Registerer) error {
	kept := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Namespace: "millrace", Subsystem: "worker", Name: "hot_file_bytes",
		Help: "Memory that holds small files which other hosts read often.",
	}, func() float64 { return float64(h.size()) })
	hits := counterOf("hot_file_reads_total", "Reads of other hosts that were answered from that memory.", nil, &h.hits)
	return errs.Wrap(errors.Join(reg.Register(kept), reg.Register(hits)), "register worker metrics", "")
}

// open makes the cache, before the worker serves.
func (h *hotFiles) open() error {
	if h.most == 0 {
		return nil
	}
	cache, err := ristretto.NewCache(&ristretto.Config[uint64, *hotFile]{
		NumCounters: max(10*h.most/hotFileSize, 1<<10), MaxCost: h.most, BufferItems: 64, IgnoreInternalCost: true,
	})
	if err != nil {
		return errs.E(errs.Internal, "keep hot files in memory", "", err)
	}
	h.openMu.Lock()
	defer h.openMu.Unlock()
	h.cache = cache
	return nil
}

// close gives everything up, when no read runs any more.
func (h *hotFiles) close() {
	h.openMu.Lock()
	defer h.openMu.Unlock()
	h.cache.Close()
	h.cache = nil
}

// size returns how many bytes are kept.
func (h *hotFiles) size() int64 {
	h.openMu.RLock()
	defer h.openMu.RUnlock()
	if h.cache == nil {
		return 0
	}
	return h.most - h.cache.RemainingCost()
}

func hotKey(id block.FileID) uint64 { return binary.LittleEndian.Uint64(id[:]) }

// get returns the file if what is asked for may be served from here. It waits for
// nothing.
func (h *hotFiles) get(t *block.Ticket, req *blockio.ReadRequest) *hotFile {
	if h.most == 0 || t.Length > maxHotFile || req.Local || req.Extent.IsEmpty() {
		return nil
	}
	f, ok := h.cache.Get(hotKey(t.FileID))
	if !ok || f.id != t.FileID {
		if !h.counts(t.FileID) {
			return nil
		}
		if f = h.keep(t); f == nil {
			return nil
		}
	}
	if crc, ok := h.tier.Vouch(tier.FileOf(t), req.Extent.Offset); !ok || crc != f.crc {
		return nil
	}
	h.hits.Add(1)
	return f
}

// counts counts a read of a file that is not here, and reports whether to take it
// in. That a count may be lost to another reader does not matter.
func (h *hotFiles) counts(id block.FileID) bool {
	const countMask = 0xff
	key := hotKey(id)
	place := &h.reads[key%hotCounters]
	who, now := key&^countMask, place.Load()
	switch n := now & countMask; {
	case now&^countMask != who && n > 1:
		place.Store(now - 1)
	case now&^countMask != who:
		place.Store(who | 1)
	case n+1 < hotReads:
		place.Store(now + 1)
	default:
		place.Store(who)
		return true
	}
	return false
}

// keep takes a file in, if the tier has it at hand.
func (h *hotFiles) keep(t *block.Ticket) *hotFile {
	f := &hotFile{id: t.FileID, bytes: make([]byte, t.Length)}
	var ok bool
	if f.crc, ok = h.tier.ReadNow(tier.FileOf(t), f.bytes, 0); !ok || block.Checksum(f.bytes) != f.crc {
		return nil
	}
	h.cache.Set(hotKey(f.id), f, t.Length+hotOverhead)
	// The tier may have given the file up before it was put here, and drop was
	// too early then.
	if blocks, _ := h.tier.Cached(f.id); len(blocks) == 0 {
		h.cache.Del(hotKey(f.id))
		return nil
	}
	return f
}

// drop gives back the memory of a file that the tier has given up.
func (h *hotFiles) drop(id block.FileID) {
	h.openMu.RLock()
	defer h.openMu.RUnlock()
	h.cache.Del(hotKey(id))
}

// send answers with the bytes that are asked for.
func (f *hotFile) send(e block.Extent, to blockio.Responder) error {
	if err := to.Write(f.bytes[e.Offset:e.End()]); err != nil {
		return err
	}
	to.PageCRC(0, f.crc)
	return nil
}
