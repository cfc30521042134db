package tier

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"millrace/block"
	"millrace/internal/must"
)

// readingHost reads files that other workers own. Its cache has room for hostCopies of them.
type readingHost struct {
	t *testing.T
	s *Store
}

const hostCopies = 128

func newReadingHost(t *testing.T) readingHost {
	t.Helper()
	return readingHost{t, openStore(t, t.TempDir(), 64*mib, withFS(quick()), withShare(hostCopies*4096/float64(64*mib)))}
}

func optionalFiles(dir string, n int, length int64) (files []File) {
	for i := range n {
		f := testReplica(fmt.Sprint(dir, "/", i), length)
		f.Optional = true
		files = append(files, f)
	}
	return files
}

func (h readingHost) pass(d time.Duration) { h.s.opened = h.s.opened.Add(-d) }

// read reads a file every other second, and returns how many were written.
func (h readingHost) read(files ...File) (written int) {
	h.t.Helper()
	for _, f := range files {
		h.pass(2 * time.Second)
		switch {
		case h.s.Has(f.ID, f.Geometry().Whole()):
			h.s.Touch(f.ID, 1)
		case h.s.AdmitsReplica(f):
			fill(h.t, h.s, f)
			written++
		default:
			h.s.NoteRead(f)
		}
	}
	return written
}

// fillShare makes copies of as many of the files as fit.
func (h readingHost) fillShare(files []File) {
	h.t.Helper()
	for _, f := range files {
		if h.s.NoteShared(f); h.s.AdmitsReplica(f) {
			fill(h.t, h.s, f)
		}
	}
}

func pick(files []File, indexes []int) (some []File) {
	for _, i := range indexes {
		some = append(some, files[i])
	}
	return some
}

// The data would fit, however long the job runs.
func TestAShuffleAmongHostsIsNoEvidence(t *testing.T) {
	t.Parallel()
	for _, hosts := range []int{2, 4, 16} {
		const epochs = 50
		h := readingHost{t, openStore(t, t.TempDir(), 64*mib, withFS(quick()))}
		files, rnd, written := optionalFiles("set", 1024, 4096), newRand(1), 0
		for epoch := range epochs {
			if written += h.read(pick(files, rnd.Perm(len(files))[:len(files)/hosts])...); epoch == 0 && written > 0 {
				t.Errorf("%d hosts: the first epoch made %d copies", hosts, written)
			}
		}
		share := float64(written*hosts) / float64(epochs*len(files))
		if t.Logf("%d hosts write %.4f of the data in each epoch", hosts, share); share > 0.01 {
			t.Error("that is too much")
		}
	}
}

func TestScanningShardsBeforeReadingThemIsNoEvidence(t *testing.T) {
	for _, window := range []int{1, 4, 8} {
		h, files, rnd := newReadingHost(t), optionalFiles("shards", hostCopies, 4096), newRand(1)
		written := 0
		for range 10 {
			for some := range slices.Chunk(pick(files, rnd.Perm(len(files))[:len(files)/4]), window) {
				written += h.read(some...) + h.read(some...)
			}
		}
		if t.Logf("%d shards at a time: %d copies in 320 reads", window, written); written > 320*2/100 {
			t.Error("that is more than 2 %")
		}
	}
}

func TestWhatAHostReadsAgainIsCopied(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		files  int
		copies []int // after each epoch
	}{
		"one file":           {1, []int{0, 0, 0, 1}},
		"a few":              {3, []int{0, 0, 2, 3}},
		"all that fit":       {hostCopies, []int{0, hostCopies - longRun, hostCopies - 1, hostCopies}},
		"one more than that": {hostCopies + 1, make([]int, 40)},
	} {
		h, files, rnd := newReadingHost(t), optionalFiles("set", c.files, 4096), newRand(1)
		for epoch, want := range c.copies {
			if h.read(pick(files, rnd.Perm(len(files)))...); cachedOf(h.s, files) != want {
				t.Fatalf("%s: %d copies after epoch %d, want %d", name, cachedOf(h.s, files), epoch+1, want)
			}
		}
	}
}

func TestReadsInQuickSuccessionAreOne(t *testing.T) {
	var h history
	f := optionalFiles("set", 1, 4096)[0]
	for i, now := range []seconds{5, 5, 6, 7, 8, 8, 9} {
		if _, evidence := h.add(f, now, mib); evidence != (now == 9) {
			t.Errorf("read %d: evidence is %v", i, evidence)
		}
	}
}

func TestAFileThatCannotBeCopiedEndsNoPass(t *testing.T) {
	h, files, huge := newReadingHost(t), optionalFiles("set", hostCopies, 4096), optionalFiles("huge", 1, mib)[0]
	for range 5 {
		for _, f := range files {
			h.read(f, huge)
		}
	}
	if n := cachedOf(h.s, files); n != hostCopies {
		t.Errorf("%d files have copies", n)
	}
}

func TestACopyThatWasBegunIsCompleted(t *testing.T) {
	h, f := readingHost{t, openStore(t, t.TempDir(), 8*mib, withFS(quick()))}, optionalFiles("set", 1, mib)[0]
	must.OK(t, fillRange(h.s, f, block.Extent{Length: page}))
	if h.read(f) != 1 {
		t.Error("it is not")
	}
}

func TestSkewedReadsCopyThePopularFiles(t *testing.T) {
	t.Parallel()
	h, files := newReadingHost(t), optionalFiles("set", 50*hostCopies, 4096)
	zipf := rand.NewZipf(newRand(1), 1.01, 1, uint64(len(files)-1))
	for range 10_000 {
		h.read(files[zipf.Uint64()])
	}
	if n := cachedOf(h.s, files[:hostCopies/2]); n < hostCopies/2*9/10 {
		t.Errorf("%d of the %d most popular files have copies", n, hostCopies/2)
	}
}

func TestEquallyPopularFilesAreNotRewritten(t *testing.T) {
	t.Parallel()
	const epochs = 20
	for _, times := range []int{2, 3, 12} {
		files, rnd := optionalFiles("set", times*hostCopies, 4096), newRand(1)
		for name, c := range map[string]struct {
			order   func() []int
			percent int
		}{
			"in one order":     {func() []int { return newRand(2).Perm(len(files)) }, 0},
			"shuffled":         {func() []int { return rnd.Perm(len(files)) }, 0},
			"a random quarter": {func() []int { return rnd.Perm(len(files))[:len(files)/4] }, 1},
			"a random 32nd":    {func() []int { return rnd.Perm(len(files))[:len(files)/32] }, 2},
		} {
			t.Run(fmt.Sprint(times, " times the cache, ", name), func(t *testing.T) {
				h, reads, written := newReadingHost(t), 0, 0
				h.fillShare(files)
				for reads < epochs*len(files) {
					for _, i := range c.order() {
						reads, written = reads+1, written+h.read(files[i])
					}
				}
				t.Logf("%d files were rewritten in %d reads", written, reads)
				if n := cachedOf(h.s, files); n != hostCopies || 100*written > c.percent*reads {
					t.Errorf("%d are cached; at most %d %% may be rewritten", n, c.percent)
				}
			})
		}
	}
}

func TestNewDataSetMovesIn(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		files int
		pause time.Duration
		epoch int
	}{
		"at once":     {hostCopies, 3 * time.Second, 4},
		"one model":   {1, 3 * time.Second, 4},
		"a day later": {hostCopies, 25 * time.Hour, 3},
	} {
		t.Run(name, func(t *testing.T) {
			h, length := newReadingHost(t), int64(hostCopies*4096/c.files)
			h.fillShare(optionalFiles("old", c.files, length))
			h.pass(c.pause)
			files := optionalFiles("new", c.files, length)
			for epoch := 1; epoch < c.epoch; epoch++ {
				if n := h.read(files...); n > 0 {
					t.Fatalf("epoch %d wrote %d files", epoch, n)
				}
			}
			h.read(files...)
			if n := cachedOf(h.s, files); 10*n < 8*c.files {
				t.Errorf("%d of %d files are cached after epoch %d", n, c.files, c.epoch)
			}
			for range 100 { // the last ones must each have long been idle
				h.read(files...)
			}
			if n := cachedOf(h.s, files); n != c.files {
				t.Errorf("%d of %d files are cached in the end", n, c.files)
			}
			checkLedger(t, h.s)
		})
	}
}

func TestPopularFileIsAdmittedDuringAnEpoch(t *testing.T) {
	h, files, popular := newReadingHost(t), optionalFiles("set", 3*hostCopies, 4096), optionalFiles("index", 1, 4096)
	h.fillShare(files)
	h.read(files...)
	for _, i := range newRand(1).Perm(len(files))[:10] {
		h.read(files[i], popular[0])
	}
	if cachedOf(h.s, popular) != 1 || cachedOf(h.s, files) != hostCopies-1 {
		t.Errorf("%d popular files are cached beside %d others", cachedOf(h.s, popular), cachedOf(h.s, files))
	}
}

func TestOptionalReplicasSpareOwnedData(t *testing.T) {
	h := readingHost{t, openStore(t, t.TempDir(), 8*mib, withFS(quick()))}
	for i := range 16 {
		fill(t, h.s, testFile(fmt.Sprint(i), "1", mib/2))
	}
	f, evicted := optionalFiles("copy", 1, mib)[0], h.s.Stats().EvictedBytes
	h.pass(48 * time.Hour)
	if h.read(f, f, f, f) > 0 || fillRange(h.s, f, f.Geometry().Whole()) == nil || h.s.Stats().EvictedBytes != evicted {
		t.Fatal("a copy replaces owned data")
	}
}

func TestSpreadFileIsAdmittedAsAWhole(t *testing.T) {
	s := openStore(t, t.TempDir(), 200*mib, withFS(quick()))
	spread := func(length int64) File {
		f := testFileBlocks(fmt.Sprint(length), "1", length, 32*mib)
		f.Replica, f.Optional, f.Piecewise = true, true, true
		s.NoteShared(f)
		return f
	}
	if s.AdmitsReplica(spread(101*mib)) || s.AdmitsReplica(spread(wholeLimit)) {
		t.Error("a file is admitted that is larger than the share, or is not evicted by block")
	}
	f := spread(100 * mib)
	for off := int64(0); off < f.Length; off += 32 * mib {
		if !s.AdmitsReplica(f) {
			t.Fatalf("declined at %d", off)
		}
		must.OK(t, fillRange(s, f, block.Extent{Offset: off, Length: page}))
		if s.AdmitsReplica(spread(70 * mib)) {
			t.Fatal("a file is admitted of which only a part fits")
		}
	}
}
