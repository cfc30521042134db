package fuse

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strconv"
	"testing"
	"time"

	"millrace/client"
)

// aheadOf lists a directory of n files and opens places of it, and returns
// what was prepared, by place.
func aheadOf(t *testing.T, n int, places []int) (prepared []int) {
	t.Helper()
	c := newFake(time.Hour)
	name := func(i int) string { return fmt.Sprintf("/d/%05d", i) }
	for i := range n {
		c.put(name(i), 1, "v1")
	}
	f := newTestFsys(t, c)
	listWhole(t, f, "/d")
	for _, i := range places {
		f.ahead.note(name(i), 0)
	}
	for _, p := range c.prepared {
		var i int
		if _, err := fmt.Sscanf(p, "/d/%05d", &i); err != nil {
			t.Fatal(err)
		}
		prepared = append(prepared, i)
	}
	return prepared
}

func inOrder(from, end int) (all []int) {
	for i := from; i < end; i++ {
		all = append(all, i)
	}
	return all
}

// Who opens a directory in order, also with several readers that are a little
// out of order, gets each file prepared once, ahead of its open.
func TestOpenAheadInOrder(t *testing.T) {
	jittered := inOrder(0, 1000)
	for i := 0; i+8 <= len(jittered); i += 8 {
		rand.New(rand.NewPCG(uint64(i), 0)).Shuffle(8, func(a, b int) {
			jittered[i+a], jittered[i+b] = jittered[i+b], jittered[i+a]
		})
	}
	for name, places := range map[string][]int{"one reader": inOrder(0, 1000), "eight": jittered} {
		t.Run(name, func(t *testing.T) {
			got := aheadOf(t, 1000, places)
			if n := len(got); n < 950 {
				t.Fatalf("%d of 1000 were prepared", n)
			}
			if !slices.Equal(got, inOrder(got[0], got[0]+len(got))) {
				t.Error("not each once, or not in order: ", got)
			}
			if got[0] > 2*aheadSlack+aheadRun {
				t.Errorf("the first of them is the %dth", got[0])
			}
		})
	}
	// From the middle on, and no further ahead than the bound.
	places := inOrder(500, 520)
	if got := aheadOf(t, 10_000, places); got[0] < 504 || got[0] > 510 || got[len(got)-1] > 520+2*aheadMost {
		t.Error(got)
	}
}

// Files in any order are not followed by others, but for a few by chance.
func TestOpenAheadOfShuffled(t *testing.T) {
	for _, n := range []int{100, 1000} {
		sum := 0
		for seed := range uint64(20) {
			sum += len(aheadOf(t, n, rand.New(rand.NewPCG(seed, 0)).Perm(n)))
		}
		if share := float64(sum) / float64(20*n); share > 0.2 {
			t.Errorf("of %d shuffled files %.2f of the number were prepared", n, share)
		}
	}
}

// A directory whose listing is not known, and names that it lacks, are left
// alone, and the directories that are followed are bounded.
func TestOpenAheadIsBounded(t *testing.T) {
	c := newFake(time.Hour)
	f := newTestFsys(t, c)
	for i := range 3 * maxRuns {
		c.put(fmt.Sprintf("/%d/a", i), 1, "v1")
	}
	for range 10 {
		f.ahead.note("/0/a", 0)
	}
	if n := len(f.ahead.dirs); n != 0 || len(c.prepared) != 0 {
		t.Errorf("%d directories are followed, %v prepared", n, c.prepared)
	}
	for i := range 3 * maxRuns {
		listWhole(t, f, fmt.Sprintf("/%d", i))
		f.ahead.note(fmt.Sprintf("/%d/a", i), 0)
		f.ahead.note(fmt.Sprintf("/%d/b", i), 0)
	}
	if n := len(f.ahead.dirs); n != maxRuns {
		t.Errorf("%d directories are followed, want %d", n, maxRuns)
	}
}

// Through the kernel: what is opened in order after a listing is prepared.
func TestOpenAheadThroughKernel(t *testing.T) {
	c := newFake(time.Hour)
	c.local = t.TempDir()
	for i := range 40 {
		c.put(fmt.Sprintf("/d/%05d", i), 1000, "v1")
	}
	m := start(t, c, "")
	names, err := os.ReadDir(m.dir + "/d")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names[:10] {
		if b, err := os.ReadFile(m.dir + "/d/" + name.Name()); err != nil || len(b) != 1000 {
			t.Fatal(len(b), err)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Contains(c.prepared, "/d/00010") || slices.Contains(c.prepared, "/d/00000") {
		t.Error(c.prepared)
	}
}

// Who opens a directory in any order soon finds its other files prepared, each
// once; who opens a few of many pays for few.
func TestSweep(t *testing.T) {
	opened := func(places []int) (prepared []string) {
		c := newFake(time.Hour)
		for i := range 400 {
			c.put(fmt.Sprintf("/d/%05d", i), 1, "v1")
		}
		f := newTestFsys(t, c)
		listWhole(t, f, "/d")
		for _, i := range places {
			f.ahead.note(fmt.Sprintf("/d/%05d", i), 0)
		}
		return c.preparedCached
	}
	order := rand.New(rand.NewPCG(1, 0)).Perm(400)
	all := opened(order)
	if len(all) != 400 || len(slices.Compact(slices.Sorted(slices.Values(all)))) != 400 {
		t.Errorf("%d files were prepared, of 400", len(all))
	}
	if n := len(opened(order[:120])); n != 400 {
		t.Errorf("after 120 opens %d files were prepared, want all", n)
	}
	if n := len(opened(order[:4])); n != 0 {
		t.Errorf("after 4 opens %d files were prepared", n)
	}
	for _, k := range []int{8, 20, 40} {
		if n := len(opened(order[:k])); n == 0 || n > k*sweepMost {
			t.Errorf("after %d opens %d files were prepared", k, n)
		}
	}
	if n := len(opened(append(order, order[:120]...))); n != 800 {
		t.Errorf("in two epochs %d files were prepared, want 800: the descriptors of the first may be gone", n)
	}
}

// The SDK is what a mount has.
var _ speculator = sdk{}

// aheadRig has two listed directories, /a and /b, of 200 files.
func aheadRig(t *testing.T, size func(i int) int64) (*fakeClient, *fsys) {
	t.Helper()
	c := newFake(time.Hour)
	f := newTestFsys(t, c)
	for _, dir := range []string{"/a", "/b"} {
		for i := range 200 {
			c.put(fmt.Sprintf("%s/%03d", dir, i), size(i), "v1")
		}
		listWhole(t, f, dir)
	}
	return c, f
}

// A shuffled epoch that waits for the under-store finds most files fetched. One that does not
// wait has nothing fetched.
func TestColdEpochIsFetchedAhead(t *testing.T) {
	for _, waited := range []time.Duration{0, slowOpen} {
		c, f := aheadRig(t, func(int) int64 { return 1000 })
		misses := 0
		for _, i := range rand.New(rand.NewPCG(1, 0)).Perm(200) {
			p := fmt.Sprintf("/a/%03d", i)
			if slices.Contains(c.preparedIfRoom, p) {
				f.ahead.note(p, 0)
				continue
			}
			misses++
			f.ahead.note(p, waited)
		}
		if waited == 0 && misses != 200 || waited > 0 && misses > 50 {
			t.Errorf("%d of 200 opens miss, if a miss takes %v", misses, waited)
		}
	}
}

// Wherever a reader stops, at most twice its bytes were fetched in vain.
func TestOpenAheadWasteIsBounded(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 0))
		sizes := map[int]int64{}
		for i := range 200 {
			sizes[i] = 1 << rng.IntN(19)
		}
		c, f := aheadRig(t, func(i int) int64 { return sizes[i] })
		places := inOrder(0, 200)
		if seed%2 == 0 {
			places = rng.Perm(200)
		}
		var used int64
		opened := map[string]bool{}
		for _, dir := range []string{"/a", "/b"} {
			for _, i := range places {
				p := fmt.Sprintf("%s/%03d", dir, i)
				f.ahead.note(p, slowOpen)
				opened[p], used = true, used+sizes[i]
				var vain int64
				for _, q := range slices.Concat(c.prepared, c.preparedIfRoom) {
					if !opened[q] {
						n, _ := strconv.Atoi(path.Base(q))
						vain += sizes[n]
					}
				}
				if vain > 2*used {
					t.Fatalf("seed %d, at %s: %d bytes were opened, and %d more fetched", seed, p, used, vain)
				}
			}
		}
	}
}

// A reader that goes from directory to directory in order does not begin anew in each.
func TestOpenAheadGoesOnInNextDirectory(t *testing.T) {
	c, f := aheadRig(t, func(int) int64 { return 1000 })
	for i := range 200 {
		f.ahead.note(fmt.Sprintf("/a/%03d", i), 0)
	}
	c.prepared = nil
	f.ahead.note("/b/000", 0)
	if len(c.prepared) != aheadMost || c.prepared[0] != "/b/001" {
		t.Errorf("after the first open of /b these were prepared: %v", c.prepared)
	}
}

// listWhole brings the listing of a directory into the cache.
func listWhole(t *testing.T, f *fsys, dir string) {
	t.Helper()
	if _, err := f.entries.List(t.Context(), dir, true, func(*client.Entry, time.Time) bool { return true }); err != nil {
		t.Fatal(err)
	}
}
