package predict

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"millrace/block"
)

const mib = 1 << 20

type file struct {
	path string
	size int64
}

// world is a reader and a cache in which every prediction arrives in time.
type world struct {
	p      *Predictor[file]
	budget int64
	now    time.Time
	pause  time.Duration // between two accesses
	miss   time.Duration // the wait for what is not cached
	reads  int64         // of each file

	cached        map[string]int64
	unread        map[string]int64
	predicted     [Possible + 1][]string
	misses, lists int
	read          int64
}

func newWorld() *world {
	return &world{
		p: New[file](), budget: 128 * mib, miss: slowWait, reads: MaxPrefix,
		cached: map[string]int64{}, unread: map[string]int64{},
	}
}

func dirOf(name string, n int, size int64) []file {
	files := make([]file, n)
	for i := range files {
		files[i] = file{fmt.Sprintf("/%s/%05d", name, i), size}
	}
	return files
}

func listingOf(files []file) Listing[file] {
	l := Listing[file]{AtStart: true, AtEnd: true, File: func(i int) (file, int64) { return files[i], files[i].size }}
	for _, f := range files {
		l.Paths = append(l.Paths, f.path)
	}
	return l
}

func shuffled(files []file, seed uint64) []file {
	files = slices.Clone(files)
	rand.New(rand.NewPCG(seed, 0)).Shuffle(len(files), func(i, j int) { files[i], files[j] = files[j], files[i] })
	return files
}

func (w *world) access(l Listing[file], files ...file) {
	for _, f := range files {
		w.now = w.now.Add(w.pause)
		a, n := Access{Path: f.path, Size: f.size, At: w.now}, min(f.size, w.reads)
		if w.cached[f.path] < f.size { // else it is read by descriptor
			a.Prefix = n
		}
		if w.cached[f.path] < n {
			w.misses, a.Waited, w.cached[f.path] = w.misses+1, w.miss, n
		}
		w.read, w.unread[f.path] = w.read+n, max(w.unread[f.path]-n, 0)
		plan := w.p.Observe(a, l, w.budget)
		if plan.List {
			w.lists++
		}
		for _, b := range plan.Batches {
			for _, f := range b.Files {
				w.predicted[b.Likelihood] = append(w.predicted[b.Likelihood], f.path)
				more := max(min(f.size, b.Prefix)-w.cached[f.path], 0)
				w.cached[f.path] += more
				w.unread[f.path] += more
			}
		}
	}
}

func (w *world) ahead() (bytes int64) {
	for _, n := range w.unread {
		bytes += n
	}
	return bytes
}

func TestRunsAreReadAhead(t *testing.T) {
	for _, size := range []int64{1, 100 << 10, 600 << 10, 1 << 40} {
		files := dirOf("d", 1000, size)
		var threads, ranges []file
		for i := range 125 {
			threads = append(threads, shuffled(files[8*i:8*i+8], uint64(i))...)
			ranges = append(ranges, files[i], files[250+i], files[500+i], files[750+i])
		}
		for name, c := range map[string]struct {
			order  []file
			misses int
		}{"one reader": {files, 4}, "from the middle": {files[500:], 4}, "eight threads": {threads, 24}, "four ranges": {ranges, 20}} {
			w := newWorld()
			w.budget = 1 << 30
			w.access(listingOf(files), c.order...)
			next := slices.Sorted(slices.Values(w.predicted[Next]))
			if twice := len(next) - len(slices.Compact(next)); w.misses > c.misses || twice > 0 && name != "four ranges" {
				t.Errorf("%s, %d bytes: %d misses, want at most %d; %d files were predicted twice", name, size, w.misses, c.misses, twice)
			}
		}
	}
}

func TestRunContinuesInNextDirectory(t *testing.T) {
	w := newWorld()
	for _, name := range []string{"a", "b", "c"} {
		files := dirOf(name, 50, 600<<10)
		w.access(listingOf(files), files...)
	}
	if w.misses != minAccesses+2 {
		t.Errorf("%d misses, want one in each further directory", w.misses)
	}
}

func TestRunListsAheadOfItself(t *testing.T) {
	w, files := newWorld(), dirOf("d", 10_000, 1000)
	var l Listing[file]
	for i, f := range files {
		before := w.lists
		if w.access(l, f); w.lists > before {
			l = listingOf(files[i:min(i+1000, len(files))])
			l.AtStart, l.AtEnd = false, i+1000 >= len(files)
		}
	}
	if w.misses != firstListAt+minAccesses || w.lists > 14 {
		t.Errorf("%d misses and %d listings", w.misses, w.lists)
	}
}

func TestUselessListingsBecomeRare(t *testing.T) {
	for miss, want := range map[time.Duration]int{0: 0, slowWait: 6} {
		w := newWorld()
		w.miss = miss
		if w.access(Listing[file]{}, dirOf("d", 10_000, 1)...); w.lists != want {
			t.Errorf("%d listings if a miss takes %v, want %d", w.lists, miss, want)
		}
	}
}

func TestShuffledEpoch(t *testing.T) {
	files := dirOf("d", 1000, 600<<10)
	for miss, fetches := range map[time.Duration]bool{0: false, slowWait: true, congestedWait: false} {
		w := newWorld()
		w.miss = miss
		if w.access(listingOf(files), shuffled(files, 1)...); fetches && w.misses > 250 || !fetches && w.misses != 1000 {
			t.Errorf("%d of 1000 files miss, if a miss takes %v", w.misses, miss)
		}
	}
}

func TestShuffledFilesAreSeldomTakenForRuns(t *testing.T) {
	for _, n := range []int{100, 1000} {
		files, sum := dirOf("d", n, 1), 0
		for seed := range uint64(20) {
			w := newWorld()
			w.miss = 0
			w.access(listingOf(files), shuffled(files, seed)...)
			sum += len(w.predicted[Next])
		}
		if share := float64(sum) / float64(20*n); share > 0.2 {
			t.Errorf("%.2f of %d shuffled files were predicted to be next", share, n)
		}
	}
}

func TestSweepOfDescriptors(t *testing.T) {
	files := dirOf("d", 400, 1)
	order := slices.Repeat(shuffled(files, 1), 2)
	for accesses, want := range map[int][2]int{4: {0, 0}, 8: {1, 48}, 40: {40, 240}, 120: {400, 400}, 400: {400, 400}, 520: {800, 800}} {
		w := newWorld()
		w.miss = 0
		w.access(listingOf(files), order[:accesses]...)
		if n := len(w.predicted[Possible]); n < want[0] || n > want[1] {
			t.Errorf("%d descriptors are prepared after %d accesses, want %d to %d", n, accesses, want[0], want[1])
		}
	}
}

func TestReopeningIsNoPattern(t *testing.T) {
	w, files := newWorld(), dirOf("d", 100, 1000)
	if w.access(listingOf(files), slices.Repeat(files[:3], 100)...); w.ahead() != 0 {
		t.Errorf("%d bytes were fetched for a reader of three files", w.ahead())
	}
}

// Wherever a reader stops, at most twice its bytes were fetched in vain.
func TestWasteIsBounded(t *testing.T) {
	for seed := range uint64(40) {
		w, rng := newWorld(), rand.New(rand.NewPCG(seed, 0))
		if seed%4 >= 2 {
			w.reads = block.PageSize
		}
		for _, name := range []string{"a", "b"} {
			files := dirOf(name, 200, 0)
			for i := range files {
				files[i].size = 1 << rng.IntN(30)
			}
			l := listingOf(files)
			if seed%2 == 0 {
				files = shuffled(files, seed)
			}
			for _, f := range files {
				if w.access(l, f); w.ahead() > maxWaste*w.read {
					t.Fatalf("seed %d, at %s: %d bytes were read, and %d more fetched", seed, f.path, w.read, w.ahead())
				}
			}
		}
	}
}

func TestScanOfHeaders(t *testing.T) {
	files := dirOf("d", 2000, 8*mib)
	for whole, waste := range map[int]int64{0: 0, 20: sampleEvery + 3*128*mib} {
		w := newWorld()
		w.access(listingOf(files), files[:whole]...)
		w.reads = block.PageSize
		if w.access(listingOf(files), files[whole:]...); w.ahead() > waste || w.misses > minAccesses {
			t.Errorf("after %d whole files: %d MiB were fetched in vain, and %d files missed", whole, w.ahead()/mib, w.misses)
		}
	}
}

func TestRunsShareTheBudget(t *testing.T) {
	w := newWorld()
	w.budget = 16 * mib
	for i := range 100 {
		for _, name := range []string{"a", "b", "c", "d"} {
			files := dirOf(name, 200, mib)
			w.access(listingOf(files), files[i])
		}
	}
	if n := w.ahead(); n > w.budget || n < w.budget/2 {
		t.Errorf("four runs are %d MiB ahead, with a budget of 16", n/mib)
	}
}

func TestWindowFollowsTheRate(t *testing.T) {
	files := dirOf("d", 400, mib)
	for pause, want := range map[time.Duration]int64{time.Minute: minWindow, 20 * time.Millisecond: 31 * mib, 0: 128 * mib} {
		w := newWorld()
		w.pause = pause
		if w.access(listingOf(files), files[:200]...); w.ahead() > want || w.ahead() < want*2/3 {
			t.Errorf("with a file every %v, %d MiB are ahead, want about %d", pause, w.ahead()/mib, want/mib)
		}
	}
}

func TestStateIsBounded(t *testing.T) {
	w := newWorld()
	for i := range 3 * maxDirs {
		files := dirOf(strconv.Itoa(i), 1, 1)
		w.access(listingOf(files), files...)
	}
	files := dirOf("d", 1000, 1)
	w.access(listingOf(files), shuffled(files, 1)...)
	if d, _ := w.p.dirs.Peek("/d"); w.p.dirs.Len() != maxDirs || len(d.runs) != maxRuns {
		t.Errorf("%d directories are followed, and %d runs in one", w.p.dirs.Len(), len(d.runs))
	}
}
