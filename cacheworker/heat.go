package cacheworker

import (
	"cmp"
	"container/heap"
	"slices"
	"sync"
	"time"

	"millrace/api"
	"millrace/block"
)

const (
	// heatWindow is for how long reads are summed up before the sums are told.
	heatWindow = 5 * time.Second
	// heatCounters bounds what is counted at a time, and hottestTold what of it
	// the masters are told.
	heatCounters = 256
	hottestTold  = 16
	// leastHeat is what a read counts for at least, in bytes: a small one costs
	// as much processor time as sending so many.
	leastHeat = 64 << 10
	// scanSlack is by how many of its own lengths a read of a scan may be out of order.
	scanSlack = 8
)

// heat finds the blocks that other hosts read most from this worker, in bounded memory, by the
// Space-Saving algorithm: a block without a counter takes the smallest one, and inherits its
// count as its possible error. Metwally, Agrawal and El Abbadi, "Efficient Computation of
// Frequent and Top-k Elements in Data Streams", 2005.
//
// It is safe for concurrent use. Counting allocates nothing.
type heat struct {
	mu    sync.Mutex
	began time.Time         // of this window
	at    map[block.Key]int // in least
	least counterHeap
	told  []*api.BlockHeat // of the last window; replaced, never changed
}

type heatCounter struct {
	key           block.Key
	bytes         int64
	inherited     int64 // of which so many may be others'
	next, scanned int64 // where a sequential reader would go on, and how far such reads have advanced
}

// follow enters a read of e. One reader's concurrent requests arrive a little out of order.
func (c *heatCounter) follow(e block.Extent) {
	switch step := e.End() - c.next; {
	case max(step, -step) > scanSlack*e.Length:
		c.next = e.End()
	case step > 0:
		c.next, c.scanned = e.End(), c.scanned+step
	}
}

// isScan reports whether nearly all reads were one reader's in sequence. Copies would only slow that down.
func (c *heatCounter) isScan() bool { return c.scanned > c.certain()*9/10 }

// certain is how many bytes were read of the block for sure.
func (c *heatCounter) certain() int64 { return c.bytes - c.inherited }

func newHeat() *heat {
	h := &heat{began: time.Now(), at: make(map[block.Key]int, heatCounters)}
	h.least = counterHeap{all: make([]heatCounter, 0, heatCounters), at: h.at}
	return h
}

// note counts a read of the bytes e.
func (h *heat) note(k block.Key, e block.Extent) {
	n := max(e.Length, leastHeat)
	h.mu.Lock()
	defer h.mu.Unlock()
	i, ok := h.at[k]
	switch {
	case ok:
		h.least.all[i].bytes += n
		h.least.all[i].follow(e)
	case len(h.least.all) < heatCounters:
		i = len(h.least.all)
		h.least.all = append(h.least.all, heatCounter{key: k, bytes: n, next: e.End()})
		h.at[k] = i
	default:
		c := &h.least.all[0]
		delete(h.at, c.key)
		*c = heatCounter{key: k, bytes: c.bytes + n, inherited: c.bytes, next: e.End()}
		h.at[k], i = 0, 0
	}
	heap.Fix(&h.least, i)
}

// hottest returns what was read most in the last window that is over, with the
// bytes per second that are certain. Nobody may change it.
func (h *heat) hottest() []*api.BlockHeat {
	h.mu.Lock()
	defer h.mu.Unlock()
	if took := time.Since(h.began); took >= heatWindow {
		h.roll(took.Seconds())
	}
	return h.told
}

// roll ends a window that took so many seconds. h.mu is held.
func (h *heat) roll(seconds float64) {
	all := slices.DeleteFunc(h.least.all, func(c heatCounter) bool { return c.isScan() })
	slices.SortFunc(all, func(a, b heatCounter) int { return cmp.Compare(b.certain(), a.certain()) })
	h.told = nil
	for _, c := range all[:min(len(all), hottestTold)] {
		h.told = append(h.told, &api.BlockHeat{
			FileId: slices.Clone(c.key.File[:]), Index: c.key.Index, Rate: int64(float64(c.certain()) / seconds),
		})
	}
	h.began, h.least.all = time.Now(), all[:0]
	clear(h.at)
}

// counterHeap has the least counter first, and keeps at true.
type counterHeap struct {
	all []heatCounter
	at  map[block.Key]int
}

func (h *counterHeap) Len() int           { return len(h.all) }
func (h *counterHeap) Less(i, j int) bool { return h.all[i].bytes < h.all[j].bytes }

func (h *counterHeap) Swap(i, j int) {
	h.all[i], h.all[j] = h.all[j], h.all[i]
	h.at[h.all[i].key], h.at[h.all[j].key] = i, j
}

// Push implements heap.Interface; counters are replaced, not pushed.
func (h *counterHeap) Push(any) {}

// Pop implements heap.Interface.
func (h *counterHeap) Pop() any { return nil }
