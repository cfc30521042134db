package namespace

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/ufs"
)

func flatName(i int) string { return fmt.Sprintf("set/%06d.jpg", i) }

func hashedName(i int) string {
	sum := sha256.Sum256(fmt.Append(nil, i))
	return fmt.Sprintf("set/%x/%x/%x.jpg", sum[:1], sum[1:2], sum[:8])
}

// dataSet is a namespace over many files.
type dataSet struct {
	*Namespace

	store *memufs.Store
	paths []string // shuffled
}

func newDataSet(t *testing.T, cfg Config, files int, name func(int) string) dataSet {
	t.Helper()
	d := dataSet{store: memufs.New(nil)}
	for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(files) {
		d.store.Set(name(i), "v1")
		d.paths = append(d.paths, "/"+name(i))
	}
	d.Namespace = bareNamespace(t, cfg, d.store, fsm.FreshTTL)
	return d
}

func inBothLayouts(t *testing.T, files int, test func(*testing.T, dataSet)) {
	t.Helper()
	for layout, name := range map[string]func(int) string{"flat": flatName, "hashed": hashedName} {
		t.Run(layout, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(t, newDataSet(t, DefaultConfig(), files, name)) })
		})
	}
}

// read looks up paths, and returns the requests since its last call.
func (d dataSet) read(t *testing.T, paths []string) (heads, lists int) {
	t.Helper()
	for _, p := range paths {
		look(t, d.Namespace, p)
		synctest.Wait()
	}
	return d.store.Requests()
}

func (d dataSet) load(t *testing.T) {
	t.Helper()
	for _, err := range d.Files(t.Context(), "/set", Part{}, nil) {
		must.OK(t, err)
	}
	d.store.Requests()
}

func TestEpochsListRanges(t *testing.T) {
	t.Parallel()
	inBothLayouts(t, 10_000, func(t *testing.T, d dataSet) {
		t.Helper()
		for epoch, most := range []int{125, 40} {
			if heads, lists := d.read(t, d.paths); heads+lists > most {
				t.Errorf("epoch %d: %d HEADs and %d LISTs, want %d requests at most", epoch, heads, lists, most)
			}
			time.Sleep(ttl)
		}
	})
}

func TestReadersShareTheRangesOfALoad(t *testing.T) {
	t.Parallel()
	inBothLayouts(t, 10_000, func(t *testing.T, d dataSet) {
		t.Helper()
		d.load(t)
		time.Sleep(time.Hour)
		if heads, lists := d.read(t, d.paths[:1]); heads != 1 || lists != 0 {
			t.Errorf("a single file: %d HEADs and %d LISTs", heads, lists)
		}
		var wg sync.WaitGroup
		for part := range slices.Chunk(d.paths, len(d.paths)/8) {
			wg.Go(func() { look(t, d.Namespace, part...) })
		}
		wg.Wait()
		if heads, lists := d.store.Requests(); heads > listPrice+8 || lists > 14 {
			t.Errorf("%d HEADs and %d LISTs", heads, lists)
		}
	})
}

func TestRangesInUseAreRenewed(t *testing.T) {
	t.Parallel()
	inBothLayouts(t, 5000, func(t *testing.T, d dataSet) {
		t.Helper()
		refresh(t, d.Namespace)
		d.load(t)
		for part := range slices.Chunk(d.paths, 200) {
			look(t, d.Namespace, part...)
			time.Sleep(ttl / 10)
		}
		if heads, lists := d.store.Requests(); heads > 0 || lists > 4*5 || d.Figures().Misses > 0 {
			t.Errorf("%d HEADs, %d LISTs, %+v", heads, lists, d.Figures())
		}
		time.Sleep(usedFor * ttl)
		d.store.Requests()
		time.Sleep(10 * ttl)
		wantAsked(t, "without readers", d.store, 0, 0)
	})
}

func TestSparseReaderPaysAtMostDouble(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, paid := newDataSet(t, DefaultConfig(), 30_000, hashedName), 0
		for i := range 200 {
			heads, lists := d.read(t, d.paths[i:i+1])
			if paid += heads + listPrice*lists; paid > 2*(i+1) {
				t.Fatalf("%d lookups have cost as much as %d", i+1, paid)
			}
		}
	})
}

// A mount prefetches thousands of names for a few lookups, which is no use of them.
func TestPrefetchEarnsLittle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDataSet(t, DefaultConfig(), 30_000, flatName)
		d.read(t, d.paths[:60])
		for f, err := range d.Prefetch(t.Context(), "/set", 500, nil) {
			if err != nil || !f.Incomplete {
				t.Fatalf("%+v, %v", f, err)
			}
		}
		if _, lists := d.read(t, d.paths[60:80]); lists > 6 {
			t.Errorf("%d LISTs for 20 lookups", lists)
		}
	})
}

func TestRangesStop(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		name    func(int) string
		change  func(*Config)
		failure error
		lists   int
	}{
		"ordinary directories": {func(i int) string { return fmt.Sprintf("set/%d/%d", i/250, i) }, func(*Config) {}, nil, 36 + 1}, // one range has four of them
		"no right to list":     {hashedName, func(*Config) {}, errs.Permission, 1},
		"a small cache":        {hashedName, func(c *Config) { c.MetadataCacheBytes = 3 * rangeBytes }, nil, 3},
		"switched off":         {hashedName, func(c *Config) { c.ListAheadLooks = 0 }, nil, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			cfg := DefaultConfig()
			c.change(&cfg)
			d := newDataSet(t, cfg, 10_000, c.name)
			d.store.FailLists(c.failure)
			if _, lists := d.read(t, d.paths[:500]); lists != c.lists {
				t.Errorf("%s: %d LISTs, want %d", name, lists, c.lists)
			}
		})
	}
}

// Whatever ranges bring, an answer is never older than the ttl, a write, or an earlier answer.
func TestRangesUnderChanges(t *testing.T) {
	t.Parallel()
	inBothLayouts(t, 5000, func(t *testing.T, d dataSet) {
		t.Helper()
		refresh(t, d.Namespace)
		rng := rand.New(rand.NewPCG(3, 4))
		now, due := map[string]string{}, map[string]time.Time{} // of changed files; "": removed
		for _, p := range d.paths[:150] {
			if now[p], due[p] = "", time.Now(); rng.IntN(2) == 0 {
				now[p] = "v2"
				d.store.Set(p[1:], "v2")
			} else {
				d.store.Remove(p[1:])
			}
			switch rng.IntN(3) {
			case 0:
				d.Wrote([]string{p}, nil)
			case 1:
				_, _ = d.Stat(t.Context(), p, true)
			default:
				due[p] = time.Now().Add(ttl)
			}
			for _, p := range slices.Sorted(maps.Keys(now)) {
				f, err := d.Stat(t.Context(), p, false)
				if f.Info.Tag == now[p] && (err == nil || errors.Is(err, errs.NotFound)) {
					due[p] = time.Now()
				} else if !time.Now().Before(due[p]) {
					t.Fatalf("%s is %q, %v; want %q", p, f.Info.Tag, err, now[p])
				}
			}
			d.read(t, d.paths[150+rng.IntN(4000):][:20])
			time.Sleep(time.Second)
		}
		d.store.Set("set/0-new", "v1")
		look(t, d.Namespace, "/set/0-new")
	})
}

func TestRangeKeepsWhatDiffers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := memufs.New(map[string]string{"a": "new", "b": "file", "b/c": "1", "d": "file", "d/e": "1"})
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		look(t, n, "/a")
		time.Sleep(time.Second)
		s.Set("a", "old") // as a listing that the lookup has overtaken shows it
		for _, after := range []string{"d", ""} {
			_, _, err := n.listRange(t.Context(), n.state().Mounts[0], "", after)
			must.OK(t, err)
		}
		for p, want := range map[string]string{"/a": "new", "/b": "file", "/b/c": "1", "/d": "file"} {
			if got, _ := n.Cached(p); got.Tag != want {
				t.Errorf("%s is %+v, want %q", p, got, want)
			}
		}
	})
}

func TestPrefetchIsAnsweredByRanges(t *testing.T) {
	t.Parallel()
	inBothLayouts(t, 5000, func(t *testing.T, d dataSet) {
		t.Helper()
		dir, _ := ufs.Split(d.paths[0])
		prefetch := func(incomplete bool) (paths []string) {
			for f, err := range d.Prefetch(t.Context(), dir, 10_000, nil) {
				if err != nil || f.Incomplete != incomplete {
					t.Fatalf("%+v, %v", f, err)
				}
				paths = append(paths, f.Path)
			}
			return paths
		}
		want := prefetch(false)
		for _, fill := range []func(){func() { d.load(t) }, func() { d.read(t, d.paths) }} {
			time.Sleep(ttl)
			fill()
			if got := prefetch(true); !slices.Equal(got, want) {
				t.Errorf("%d children, want %d", len(got), len(want))
			}
			if _, lists := d.store.Requests(); lists > len(want)/namesPerList {
				t.Errorf("%d LISTs for %d children", lists, len(want))
			}
			prefetch(true)
			wantAsked(t, "another client", d.store, 0, 0)
		}
		d.Wrote(d.paths[:1], nil)
		prefetch(false)
	})
}
