// Package readahead decides what a worker fetches ahead of its readers, and counts how
// much of that they use. It fetches nothing itself.
//
// A reader's window begins small, and grows with what it has read. It passes 16 MiB only while
// the reader has to wait, and as far as more concurrent requests help.
//
// Invariants:
//   - What is fetched ahead of a sequential reader and never read is at most twice what it has read,
//     rounded up to a page.
//   - For a random reader it is at most seven times the pages that it has missed (random.go).
//
// # Read-ahead
//
// The window. An object store answers after tens of milliseconds and limits each connection, so speed comes from
// concurrent requests. A worker measures for each under-store how many are useful. It doubles their number while
// requests do not get slower, and settles at twice what fills the link, the disk or max_bandwidth; up to 16 are
// allowed in any case. 503 SlowDown halves it. fetch_concurrency, max_inflight_bytes, load_concurrency and
// readahead_max are upper limits; their defaults suffice for 100 Gbit/s. Requests that a reader is waiting for are
// not held back by the window.
//
// Within a file. A sequential reader is fetched for up to twice what it has read so far, in requests that grow
// from 1 MiB to their full size. Beyond 16 MiB, that distance grows only while the reader has to wait. For that,
// all readers share the window and an eighth of the smallest cache directory, and it is halved if read-ahead is
// evicted unread. If a file is spread over the workers, each fetches its own blocks, once the reader has come to
// it. A reader that jumps, like a scan of some Parquet columns, is expected to stop where its earlier runs did.
// Nothing is fetched ahead of one that skips a third of the bytes at short distances, as opening a mapped Arrow
// file does. The kernel still reads the mount's read_ahead around each page fault.
//
// Random reads fetch the pages that they touch. When separate misses reach an eighth of a block's pages, the rest
// of the block is fetched in parallel, if an eighth of the cache stays free. So a shuffled epoch over an LMDB does
// not wait for each page. Misses that up to six passes in one direction explain, such as those of a column scan,
// do not cause this.
//
// Waste. At most twice the bytes that a reader has used are fetched in vain; for random reads, seven times the
// pages that were missed. A file that is read by passthrough is assumed to be read as far as earlier ones, which
// is checked after every 256 MiB. millrace_worker_readahead_bytes_total less
// millrace_worker_readahead_used_bytes_total is what nobody has read so far. The under-store option read_ahead=off
// turns this fetching off, and also listing ahead. Hints for files of up to 256 KiB, such as Python's prefetch,
// are then ignored too. The kernel's own read-ahead stays.
package readahead

import (
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/block"
)

const (
	// baseWindow is the window of a reader that never waits, and the least share of each of many.
	baseWindow = 16 << 20
	// censusPeriod is for how long a reader counts as active after its last read-ahead, at least.
	censusPeriod = 2 * time.Second
	// maxPrefetched bounds the prefetched files that are remembered until somebody uses them.
	maxPrefetched = 1 << 14
)

// Config bounds read-ahead, in bytes.
type Config struct {
	Max         int64 // of one reader's window; 0 turns read-ahead off
	Budget      int64 // of the windows beyond baseWindow together, and of each one
	RequestSize int64
}

// Tracker follows the readers of all open files. It is safe for concurrent use.
type Tracker struct {
	// Fetched counts the bytes that were fetched ahead, and Used those that readers came for.
	Fetched, Used atomic.Int64

	cfg        Config
	prefetched *lru.Cache[block.FileID, int64] // lengths

	mu           sync.Mutex
	files        map[block.FileID]*File
	period       time.Time // when the current census began
	active, last int       // readers in this census, and in the one before
}

// New returns a tracker without files.
func New(cfg Config) *Tracker {
	t := &Tracker{cfg: cfg, files: make(map[block.FileID]*File)}
	t.prefetched, _ = lru.New[block.FileID, int64](maxPrefetched) // fails only for a size below one
	return t
}

// Open returns the readers of a file; Close must follow. All who have the file open share
// them, since one reader's requests may come over several connections.
func (t *Tracker) Open(id block.FileID, geo block.Geometry) *File {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.files[id]
	if f == nil {
		f = &File{tracker: t, id: id, geo: geo}
		t.files[id] = f
	}
	f.users++
	return f
}

// Close ends one use of the file.
func (f *File) Close() {
	t := f.tracker
	t.mu.Lock()
	defer t.mu.Unlock()
	if f.users--; f.users == 0 {
		delete(t.files, f.id)
	}
}

// Prefetched counts the bytes of a file that are fetched before anybody has opened it.
func (t *Tracker) Prefetched(id block.FileID, length int64) {
	if known, _ := t.prefetched.ContainsOrAdd(id, length); !known {
		t.Fetched.Add(length)
	}
}

// Touched says that a program has used a file, which may have been prefetched.
func (t *Tracker) Touched(id block.FileID) {
	if length, ok := t.prefetched.Peek(id); ok && t.prefetched.Remove(id) {
		t.Used.Add(length)
	}
}

// limit returns the largest window of a reader whose origin is worth so many concurrent
// requests, with extra bytes if the budget has them. It counts the reader as active.
func (t *Tracker) limit(s *stream, requests int, extra int64) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if age := time.Since(t.period); age >= censusPeriod {
		t.period, t.last, t.active = time.Now(), t.active, 0
		if age >= 2*censusPeriod {
			t.last = 0
		}
	}
	if !s.counted.Equal(t.period) {
		s.counted = t.period
		t.active++
	}
	readers := int64(max(t.active, t.last))
	limit := min(int64(requests)*t.cfg.RequestSize/readers+extra, t.cfg.Budget/readers)
	return max(limit, min(baseWindow, t.cfg.Budget))
}
