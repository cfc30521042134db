package namespace

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/ufs"
)

// ttl is that of bareNamespace's under-store mount.
const ttl = time.Minute

// refresh renews what is in use until the test or stop ends it.
func refresh(t *testing.T, n *Namespace) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		n.Refresh(ctx, func(d time.Duration) (<-chan time.Time, func()) {
			timer := time.NewTimer(d)
			return timer.C, func() { timer.Stop() }
		})
	}()
	stop = func() {
		cancel()
		<-ended
	}
	t.Cleanup(stop)
	return stop
}

// list returns how many names a directory has, and for how long the answer is valid.
func list(t *testing.T, n *Namespace, dir string) (names int, valid time.Duration) {
	t.Helper()
	for f, err := range n.Children(t.Context(), dir, nil) {
		if err != nil {
			t.Fatalf("list %s: %v", dir, err)
		}
		names, valid = names+1, f.Valid
	}
	return names, valid
}

// TestRefreshAhead has mounts list a directory again whenever their own time for the
// answer ends: none but the first waits for the under-store.
func TestRefreshAhead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, _ := folders(1, 100)
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		stop := refresh(t, n)
		began := time.Now()
		changed := time.Time{}
		for i := 0; time.Since(began) < time.Hour; i++ {
			names, valid := list(t, n, "/d000")
			want := 100
			if !changed.IsZero() {
				want++
			}
			// What was there more than a ttl ago is in the answer.
			if names != want && (changed.IsZero() || time.Since(changed) >= ttl) {
				t.Fatalf("after %v: %d names, want %d", time.Since(began), names, want)
			}
			if valid < ttl/10 || valid > ttl {
				t.Errorf("after %v: an answer is valid for %v", time.Since(began), valid)
			}
			if i == 10 {
				s.Set("d000/new", "1")
				changed = time.Now()
			}
			time.Sleep(valid + time.Millisecond)
		}
		if f := n.Figures(); f.Misses != 1 || f.RefreshLists < 60 || f.RefreshLists > 100 || f.RefreshRefused != 0 {
			t.Errorf("in an hour of use: %+v", f)
		}
		s.Requests()
		time.Sleep(usedFor * ttl)
		if _, pages := s.Requests(); pages > 5 {
			t.Errorf("listed %d times after its last use", pages)
		}
		time.Sleep(24 * time.Hour)
		wantAsked(t, "what nobody used for three ttls", s, 0, 0)
		stop()
		if len(n.renewals.dirs) != 0 {
			t.Errorf("%d directories are still watched", len(n.renewals.dirs))
		}
	})
}

// TestRefreshSingleNames has two names of a directory looked at, one that is there and
// one that is not. From the second time on they are renewed.
func TestRefreshSingleNames(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ask := func(n *Namespace) {
			t.Helper()
			for range 20 {
				look(t, n, "/d000/f00000")
				if _, err := n.Stat(t.Context(), "/d000/none", false); !errors.Is(err, errs.NotFound) {
					t.Errorf("what is not there: %v", err)
				}
				time.Sleep(ttl + time.Second)
			}
		}
		s, _ := folders(1, 100)
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		refresh(t, n)
		ask(n)
		if heads, _ := s.Requests(); heads != 4 {
			t.Errorf("%d looks, want 4", heads)
		}

		// One use is not renewed.
		s, paths := folders(1, 100)
		n = bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		refresh(t, n)
		look(t, n, paths[0][0])
		time.Sleep(time.Second)
		look(t, n, paths[0][0], paths[0][1])
		time.Sleep(10 * ttl)
		wantAsked(t, "one use", s, 2, 0)

		// A directory that is too long for that is tried once in a while.
		s, _ = folders(1, 6000)
		n = bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		refresh(t, n)
		ask(n)
		if heads, pages := s.Requests(); heads != 40 || pages > 3*4 {
			t.Errorf("a long directory: %d looks and %d pages", heads, pages)
		}

		// Who does not want directories listed for the sake of names gets none.
		cfg := DefaultConfig()
		cfg.ListAheadLooks = 0
		s, _ = folders(1, 100)
		n = bareNamespace(t, cfg, s, fsm.FreshTTL)
		refresh(t, n)
		ask(n)
		wantAsked(t, "without listing ahead", s, 40, 0)
	})
}

// TestRefreshMissing: that "not there" is an answer for a short time only is no reason to
// list a directory early.
func TestRefreshMissing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := DefaultConfig()
		cfg.MissingTTL = size.Duration(time.Second)
		s, _ := folders(1, 100)
		n := bareNamespace(t, cfg, s, fsm.FreshTTL)
		refresh(t, n)
		for range 2 {
			if _, err := n.Stat(t.Context(), "/d000/none", false); !errors.Is(err, errs.NotFound) {
				t.Errorf("what is not there: %v", err)
			}
			time.Sleep(ttl / 2)
		}
		wantAsked(t, "within half a ttl", s, 2, 0)
		time.Sleep(ttl / 2)
		wantAsked(t, "within a ttl", s, 0, 1)
	})
}

// TestRefreshNothing is about what is not renewed.
func TestRefreshNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for name, tc := range map[string]struct {
			freshness fsm.Freshness
			change    func(*Config)
		}{
			"longer than max_listing_entries": {fsm.FreshTTL, func(c *Config) { c.MaxListingEntries = 10 }},
			"switched off":                    {fsm.FreshTTL, func(c *Config) { c.RefreshListsPerHour = 0 }},
			"never":                           {fsm.FreshNever, func(*Config) {}},
			"always":                          {fsm.FreshAlways, func(*Config) {}},
			"no room in the cache":            {fsm.FreshTTL, func(c *Config) { c.MetadataCacheBytes = 1 << 10 }},
		} {
			cfg := DefaultConfig()
			tc.change(&cfg)
			s, _ := folders(1, 100)
			n := bareNamespace(t, cfg, s, tc.freshness)
			refresh(t, n)
			list(t, n, "/d000")
			wantAsked(t, name, s, 0, 1)
			time.Sleep(time.Hour)
			wantAsked(t, name+", later", s, 0, 0)
		}
	})
}

// TestRefreshGrown: a directory that became too long is streamed, as others are.
func TestRefreshGrown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := DefaultConfig()
		cfg.MaxListingEntries = 100
		s, _ := folders(1, 100)
		n := bareNamespace(t, cfg, s, fsm.FreshTTL)
		refresh(t, n)
		list(t, n, "/d000")
		for i := range 50 {
			s.Set(fmt.Sprintf("d000/new%d", i), "1")
		}
		time.Sleep(ttl - time.Second)
		if names, _ := list(t, n, "/d000"); names != 150 {
			t.Errorf("%d names after a renewal has seen the new ones", names)
		}
		for range 5 {
			time.Sleep(2 * time.Second)
			if names, _ := list(t, n, "/d000"); names != 150 {
				t.Errorf("%d names after the ttl", names)
			}
		}
		if f := n.Figures(); f.RefreshLists != 1 {
			t.Errorf("%+v", f)
		}
	})
}

// TestRefreshChanged: a directory in which a file changed is renewed as before, for those
// who look at its files.
func TestRefreshChanged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, paths := folders(1, 100)
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		refresh(t, n)
		list(t, n, "/d000")
		s.Set("d000/f00000", "new")
		if _, err := n.Stat(t.Context(), paths[0][0], true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(ttl / 6) // so that the answers about two names never end together
		use := func(d time.Duration) {
			for began := time.Now(); time.Since(began) < d; time.Sleep(time.Second) {
				look(t, n, paths[0][0], paths[0][1])
			}
		}
		use(5 * ttl)
		s.Requests()
		use(10 * ttl)
		if heads, pages := s.Requests(); heads != 0 || pages < 10 {
			t.Errorf("%d looks and %d listings", heads, pages)
		}
	})
}

// TestRefreshFails: while the under-store is away, the old answer is given until its
// time ends, and no longer.
func TestRefreshFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, paths := folders(1, 100)
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		refresh(t, n)
		list(t, n, "/d000")
		s.Fail(errs.E(errs.Unavailable, "", "", nil))
		s.Requests()
		for range 59 {
			time.Sleep(time.Second)
			look(t, n, paths[0][0])
			list(t, n, "/d000")
		}
		wantAsked(t, "while it is away", s, 0, 1)
		time.Sleep(time.Second)
		if _, err := n.Stat(t.Context(), paths[0][0], false); !errors.Is(err, errs.Unavailable) {
			t.Errorf("after the ttl: %v", err)
		}
		s.Fail(nil)
		for range 5 {
			list(t, n, "/d000")
			time.Sleep(ttl + time.Second)
		}
		if f := n.Figures(); f.Misses != 3 {
			t.Errorf("when it is back: %+v", f)
		}
	})
}

// TestRefreshStops: a master that leads no more asks nothing, and does not wait for
// an under-store that hangs.
func TestRefreshStops(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, _ := folders(2, 100)
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		stop := refresh(t, n)
		list(t, n, "/d000")
		list(t, n, "/d001")
		s.Requests()
		hold := make(chan struct{})
		s.WaitFor(hold)
		time.Sleep(ttl)
		stop()
		wantAsked(t, "before it stopped", s, 0, 2)
		time.Sleep(time.Hour)
		wantAsked(t, "after that", s, 0, 0)
	})
}

// slowStore counts how many listings are under way, each of which takes a while.
type slowStore struct {
	*memufs.Store

	delay     atomic.Int64
	now, most atomic.Int32
}

func (s *slowStore) List(ctx context.Context, dir string, o ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	return func(yield func(ufs.Info, error) bool) {
		if now := s.now.Add(1); now > s.most.Load() {
			s.most.Store(now)
		}
		defer s.now.Add(-1)
		time.Sleep(time.Duration(s.delay.Load()))
		s.Store.List(ctx, dir, o)(yield)
	}
}

// TestRefreshMany lists 200 directories at once, as a walk does, again and again: they
// are renewed over time, a few at a time.
func TestRefreshMany(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const dirs = 200
		files, _ := folders(dirs, 3)
		s := &slowStore{Store: files}
		s.delay.Store(int64(50 * time.Millisecond))
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		refresh(t, n)
		walk := func() {
			t.Helper()
			for d := range dirs {
				list(t, n, fmt.Sprintf("/d%03d", d))
			}
		}
		walk()
		files.Requests()
		s.most.Store(0)
		s.delay.Store(int64(700 * time.Millisecond)) // so that all of its places are needed
		for range 3 {
			busiest := 0
			for range 60 {
				time.Sleep(time.Second)
				_, pages := files.Requests()
				busiest = max(busiest, pages)
			}
			if busiest > dirs/8 {
				t.Errorf("%d of %d directories were listed within a second", busiest, dirs)
			}
			began := time.Now()
			walk()
			if took := time.Since(began); took > 0 {
				t.Errorf("a walk waited for %v", took)
			}
		}
		if most := s.most.Load(); most > maxRenewalsOfMount {
			t.Errorf("%d listings at a time", most)
		}
	})
}

// TestRefreshLimited: where max_requests is set, one directory is listed at a time.
func TestRefreshLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		files, _ := folders(20, 3)
		s := &slowStore{Store: files}
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		n.state().Mounts[0].Options = map[string]string{ufs.OptionMaxRequests: "2/s"}
		refresh(t, n)
		for d := range 20 {
			list(t, n, fmt.Sprintf("/d%03d", d))
		}
		files.Requests()
		s.delay.Store(int64(2 * time.Second))
		time.Sleep(ttl)
		if _, pages := files.Requests(); pages < 10 || s.most.Load() != 1 {
			t.Errorf("%d listings, %d at a time", pages, s.most.Load())
		}
	})
}

// TestRefreshBesideLong: while a very long directory is listed, others are renewed.
func TestRefreshBesideLong(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := DefaultConfig()
		r := newRenewals(cfg, time.Now)
		m := fsm.Mount{ID: 1, Freshness: fsm.FreshTTL, TTLMillis: ttl.Milliseconds()}
		due := func(dir string, names int) renewal {
			t.Helper()
			r.listed(m, dir, names, time.Now().Add(ttl/10))
			w, wait := r.next()
			if wait != 0 || w.key.path != dir {
				t.Fatalf("%s must wait", dir)
			}
			return w
		}
		long := due("long", cfg.MaxListingEntries)
		r.done(due("short", 1000), false)
		r.done(long, false)
		if r.expected != 0 {
			t.Errorf("%d names are expected when all has ended", r.expected)
		}
	})
}

// TestWatchedIsBounded: directories whose ttl is long leave room for those whose time is
// near.
func TestWatchedIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRenewals(DefaultConfig(), time.Now)
		slow := fsm.Mount{ID: 1, Freshness: fsm.FreshTTL, TTLMillis: (24 * time.Hour).Milliseconds()}
		quick := fsm.Mount{ID: 2, Freshness: fsm.FreshTTL, TTLMillis: ttl.Milliseconds()}
		for i := range maxWatched + 10 {
			r.used(slow, fmt.Sprint(i), time.Now().Add(24*time.Hour))
		}
		for i := range 100 {
			r.listed(quick, fmt.Sprint(i), 1, time.Now().Add(ttl))
		}
		if len(r.dirs) != maxWatched {
			t.Errorf("%d directories are watched", len(r.dirs))
		}
		time.Sleep(ttl - time.Second)
		found := 0
		for {
			due, wait := r.next()
			if wait > 0 {
				break
			}
			found++
			r.done(due, false)
		}
		if found < 90 {
			t.Errorf("%d of 100 directories are renewed", found)
		}
	})
}

// TestRefreshBudget: there are no more requests within an hour than the configuration
// allows, and readers ask for themselves beyond that.
func TestRefreshBudget(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := DefaultConfig()
		cfg.RefreshListsPerHour = 100
		s, _ := folders(20, 3)
		n := bareNamespace(t, cfg, s, fsm.FreshTTL)
		refresh(t, n)
		var each []int64 // what was asked up to each minute
		for range 180 {
			for d := range 20 {
				if names, _ := list(t, n, fmt.Sprintf("/d%03d", d)); names != 3 {
					t.Fatalf("%d names", names)
				}
			}
			time.Sleep(time.Minute)
			each = append(each, n.Figures().RefreshLists)
		}
		for i := 60; i < len(each); i++ {
			if asked := each[i] - each[i-60]; asked > 100 || asked < 80 {
				t.Errorf("%d requests in the hour up to minute %d", asked, i)
			}
		}
		if n.Figures().RefreshRefused == 0 {
			t.Error("nothing was refused")
		}
	})
	b := newBudget(100, time.Time{})
	if !b.take(time.Time{}, 5, true) || b.take(time.Time{}, 1, true) || !b.take(time.Time{}, 5, false) || b.take(time.Time{}, 1, false) {
		t.Errorf("what is idle does not leave half to others: %+v", b)
	}
}

// TestLookDuringListing: a listing that began before a lookup of one of its names does
// not bring back what the lookup found gone.
func TestLookDuringListing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, looked := range []bool{false, true} {
			s, paths := folders(1, 3)
			n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
			hold := make(chan struct{})
			s.WaitFor(hold)
			listed := make(chan struct{})
			go func() {
				defer close(listed)
				list(t, n, "/d000")
			}()
			synctest.Wait()
			s.WaitFor(nil)
			if looked {
				if _, err := n.Stat(t.Context(), paths[0][0], true); err != nil {
					t.Fatal(err)
				}
			}
			close(hold)
			<-listed
			if kept := n.cache.holds(1, "d000"); kept == looked {
				t.Errorf("looked at a name meanwhile: %t, the listing is kept: %t", looked, kept)
			}
		}
	})
}
