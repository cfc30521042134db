package readahead

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"millrace/block"
)

const kib, mib, gib = 1 << 10, 1 << 20, 1 << 30

// window is the source of a worker that owns all blocks.
type window int

func (w window) Window() (int, float64)  { return int(w), 1 }
func (window) NextOwned(off int64) int64 { return off }
func (window) Has(block.Extent) bool     { return false }

func newTracker(limit int64) *Tracker {
	return New(Config{Max: limit, Budget: 64 * gib, RequestSize: 4 * mib})
}

func geometry(length int64) block.Geometry {
	return block.Geometry{Length: length, BlockSize: block.DefaultBlockSize}
}

func open(limit, length int64) *File {
	return newTracker(limit).Open(block.FileID{1}, geometry(length))
}

// run reads e in steps, with all that is planned missing.
func run(f *File, e block.Extent, step int64, found Outcome, from Source) {
	for off := e.Offset; off < e.End(); off += step {
		p := f.Note(block.Extent{Offset: off, Length: min(step, e.End()-off)}, found, from)
		f.Fetching(p, p.Length)
	}
}

func unused(f *File) int64 { return f.tracker.Fetched.Load() - f.tracker.Used.Load() }

func TestReadAheadIsSequentialOnly(t *testing.T) {
	const length, limit = 64 << 20, 8 << 20
	t.Run("sequential", func(t *testing.T) {
		r := open(limit, length)
		var asked, last int64
		calls := 0
		for off := int64(0); off < length; off += 128 << 10 {
			e := r.Note(block.Extent{Offset: off, Length: 128 << 10}, InFlight, window(64))
			if e.IsEmpty() {
				continue
			}
			calls++
			if e.Offset < last {
				t.Fatalf("%v was asked for behind %d", e, last)
			}
			if e.End() > length || e.End() > off+(128<<10)+limit+block.PageSize {
				t.Fatalf("at %d it fetches %v ahead", off, e)
			}
			asked, last = asked+e.Length, e.End()
		}
		if last != length || asked < length-(1<<20) || calls > 40 {
			t.Errorf("%d bytes in %d calls up to %d", asked, calls, last)
		}
	})
	t.Run("slightly out of order", func(t *testing.T) {
		r := open(limit, length)
		const n = 128 << 10
		var last int64
		for i := int64(0); i < 64; i += 4 {
			for _, j := range []int64{1, 0, 3, 2} {
				if e := r.Note(block.Extent{Offset: (i + j) * n, Length: n}, InFlight, window(64)); !e.IsEmpty() {
					last = e.End()
				}
			}
		}
		if last < 64*n+limit/2 {
			t.Errorf("fetched ahead up to %d of %d", last, 64*n+limit)
		}
	})
	t.Run("random", func(t *testing.T) {
		r := open(limit, length)
		rng := rand.New(rand.NewPCG(1, 2))
		var ahead int64
		for range 10_000 {
			off := rng.Int64N(length/4096) * 4096
			ahead += r.Note(block.Extent{Offset: off, Length: 4096}, InFlight, window(64)).Length
		}
		if ahead > 2*block.PageSize { // two reads side by side may happen
			t.Errorf("10,000 random reads fetch %d bytes ahead", ahead)
		}
	})
	t.Run("dropped", func(t *testing.T) {
		r := open(limit, length)
		for off := int64(0); off < 8<<20; off += 1 << 20 {
			r.Note(block.Extent{Offset: off, Length: 1 << 20}, InFlight, window(64))
		}
		for off := int64(40 << 20); off < 42<<20; off += 1 << 20 {
			if e := r.Note(block.Extent{Offset: off, Length: 4096}, InFlight, window(64)); !e.IsEmpty() {
				t.Errorf("a jump to %d fetches %v ahead", off, e)
			}
		}
	})
	t.Run("many readers", func(t *testing.T) {
		r := open(limit, length)
		const n, readers = 128 << 10, 8
		var last [readers]int64
		for i := range int64(32) {
			for reader := range int64(readers) {
				start := reader * (length / readers)
				if e := r.Note(block.Extent{Offset: start + i*n, Length: n}, InFlight, window(64)); !e.IsEmpty() {
					last[reader] = e.End() - start
				}
			}
		}
		for reader, ahead := range last {
			if ahead < 32*n {
				t.Errorf("reader %d was fetched for up to %d", reader, ahead)
			}
		}
		if len(r.streams) != readers {
			t.Errorf("%d streams for %d readers", len(r.streams), readers)
		}
	})
	t.Run("off", func(t *testing.T) {
		r := open(0, length)
		for off := int64(0); off < 8<<20; off += 1 << 20 {
			if e := r.Note(block.Extent{Offset: off, Length: 1 << 20}, InFlight, window(64)); !e.IsEmpty() {
				t.Fatalf("fetches %v ahead", e)
			}
		}
	})
}

func TestRequestsAreShortOnlyAtFirst(t *testing.T) {
	for _, found := range []Outcome{Hit, InFlight} {
		f := open(gib, gib)
		for off := int64(0); off < 64*mib; off += mib {
			p := f.Note(block.Extent{Offset: off, Length: mib}, found, window(64))
			if !p.IsEmpty() && (off < 4*mib && p.RequestSize > mib || off >= 16*mib && p.RequestSize != 4*mib) {
				t.Errorf("outcome %d: requests of %d bytes at %d", found, p.RequestSize, off)
			}
		}
	}
}

func TestWindowLimits(t *testing.T) {
	for name, c := range map[string]struct {
		limit int64
		found Outcome
		from  window
		want  int64
	}{
		"the origin's window":       {gib, InFlight, 50, 200 * mib},
		"the configured limit":      {32 * mib, InFlight, 50, 32 * mib},
		"a reader that never waits": {gib, Hit, 50, baseWindow},
		"a narrow window":           {gib, InFlight, 1, baseWindow},
		"off for the under-store":   {gib, InFlight, 0, 0},
	} {
		f := open(c.limit, 4*gib)
		run(f, block.Extent{Length: 512 * mib}, mib, c.found, c.from)
		if got := unused(f); got > c.want || got < c.want-8*mib {
			t.Errorf("%s: %d MiB ahead, want %d", name, got/mib, c.want/mib)
		}
	}
}

func TestReadersShareTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker := newTracker(gib)
		var files []*File
		for i := range byte(8) {
			files = append(files, tracker.Open(block.FileID{i}, geometry(4*gib)))
		}
		for off := int64(0); off < 512*mib; off += mib {
			for _, f := range files {
				run(f, block.Extent{Offset: off, Length: mib}, mib, InFlight, window(64))
			}
		}
		if got := unused(files[0]); got > 256*mib || got < 192*mib {
			t.Errorf("8 readers are %d MiB ahead together, want 256", got/mib)
		}
		time.Sleep(2 * censusPeriod)
		run(files[0], block.Extent{Offset: 512 * mib, Length: 64 * mib}, mib, InFlight, window(64))
		if got := files[0].streams[0].window; got != 256*mib {
			t.Errorf("the last reader's window is %d MiB, want 256", got/mib)
		}
	})
}

// Wherever a reader stops, and whatever it skips, it has cost at most twice its bytes in vain.
func TestWasteIsBounded(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	for range 300 {
		f := open(gib, 64*gib)
		step := int64(4*kib) << rng.IntN(9)
		stride := step * (1 + rng.Int64N(6)*rng.Int64N(2))
		off := rng.Int64N(2) * rng.Int64N(gib)
		for read := step; read <= 300*step; read, off = read+step, off+stride {
			run(f, block.Extent{Offset: off, Length: step}, step, InFlight, window(256))
			if fetched := f.tracker.Fetched.Load(); fetched-read > maxWaste*read+block.PageSize {
				t.Fatalf("reads of %d every %d bytes: %d were read and %d fetched", step, stride, read, fetched)
			}
		}
	}
}

func TestScanOfTwoColumns(t *testing.T) {
	const group, groups = 64 * mib, 16
	f := open(gib, groups*group)
	for i := range int64(groups) {
		run(f, block.Extent{Offset: i*group + 8*mib, Length: 6 * mib}, 512*kib, InFlight, window(64))
		run(f, block.Extent{Offset: i*group + 40*mib, Length: 5 * mib}, 512*kib, InFlight, window(64))
	}
	if read := int64(groups * 11 * mib); unused(f) > read*2/5 || f.tracker.Used.Load() < read/2 {
		t.Errorf("%d MiB were read, %d of them ahead, and %d in vain", read/mib, f.tracker.Used.Load()/mib, unused(f)/mib)
	}
}

// A reader that misses what was fetched for it gets it again, and a smaller window.
func TestLostReadAhead(t *testing.T) {
	f := open(gib, 4*gib)
	run(f, block.Extent{Length: 512 * mib}, mib, InFlight, window(64))
	p := f.Note(block.Extent{Offset: 512 * mib, Length: mib}, Miss, window(64))
	if want := (block.Extent{Offset: 513 * mib, Length: 127 * mib}); p.Extent != want { // half the window, to an aligned end
		t.Errorf("after a miss %v is planned, want %v", p.Extent, want)
	}
	run(f, block.Extent{Offset: 513 * mib, Length: 64 * mib}, mib, Miss, window(64))
	if got := f.streams[0].window; got != baseWindow {
		t.Errorf("after more misses the window is %d MiB", got/mib)
	}
}

func TestCounts(t *testing.T) {
	f := open(gib, 100*mib)
	run(f, block.Extent{Length: 100 * mib}, mib, InFlight, window(64))
	if f.tracker.Fetched.Load() != 98*mib || unused(f) != 0 {
		t.Errorf("a whole file: %d bytes ahead, %d in vain", f.tracker.Fetched.Load(), unused(f))
	}
	f = open(gib, 100*mib)
	run(f, block.Extent{Length: 50 * mib}, mib, InFlight, window(64))
	if unused(f) != 50*mib {
		t.Errorf("half a file: %d bytes in vain", unused(f))
	}
	f.HandedOut()
	for _, id := range []block.FileID{{2}, {3}, {3}} {
		f.tracker.Prefetched(id, 100)
		f.tracker.Touched(block.FileID{2})
	}
	if unused(f) != 100 {
		t.Errorf("%d bytes in vain, want those of one file", unused(f))
	}
}

func TestFilesAreForgotten(t *testing.T) {
	tracker := newTracker(1)
	one, two := tracker.Open(block.FileID{1}, geometry(1)), tracker.Open(block.FileID{2}, geometry(1))
	if tracker.Open(block.FileID{1}, geometry(1)) != one || two == one {
		t.Error("files and their readers are mixed up")
	}
	one.Close()
	two.Close()
	if len(tracker.files) != 1 {
		t.Errorf("%d files", len(tracker.files))
	}
	one.Close()
	if len(tracker.files) != 0 {
		t.Errorf("%d files", len(tracker.files))
	}
}
