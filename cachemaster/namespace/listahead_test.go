package namespace

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/ufs"
)

// folders makes files in folders, and returns their paths in the namespace.
func folders(count, files int) (s *memufs.Store, paths [][]string) {
	content := map[string]string{}
	for d := range count {
		var in []string
		for f := range files {
			p := fmt.Sprintf("d%03d/f%05d", d, f)
			content[p] = fmt.Sprint(d, f)
			in = append(in, "/"+p)
		}
		paths = append(paths, in)
	}
	return memufs.New(content), paths
}

// wantAsked compares what the under-store was asked since the last call.
func wantAsked(t *testing.T, what string, s *memufs.Store, heads, pages int) {
	t.Helper()
	h, p := s.Requests()
	if h != heads || p != pages {
		t.Errorf("%s: asked for %d heads and %d pages, want %d and %d", what, h, p, heads, pages)
	}
}

// look stats each path and wants it to be there.
func look(t *testing.T, n *Namespace, paths ...string) {
	t.Helper()
	for _, p := range paths {
		f, err := n.Stat(t.Context(), p, false)
		if err != nil || f.Path != p || f.Valid <= 0 || (f.Info.Tag == "" && f.Info.Size > 0) {
			t.Fatalf("stat %s = %+v, %v", p, f, err)
		}
	}
}

func TestListAhead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // no listing takes longer than its patience
		s, paths := folders(2, 100)
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		look(t, n, paths[0]...)
		wantAsked(t, "a folder", s, 2, 1)
		look(t, n, paths[0]...)
		if _, err := n.Stat(t.Context(), "/d000/none", false); !errors.Is(err, errs.NotFound) {
			t.Errorf("stat of what is not there: %v", err)
		}
		wantAsked(t, "again, and a name that is not there", s, 0, 0)
		look(t, n, paths[1][:2]...)
		wantAsked(t, "two files alone", s, 2, 0)
		time.Sleep(61 * time.Second)
		look(t, n, paths[1][:2]...)
		wantAsked(t, "two files alone, later", s, 2, 0)
		look(t, n, paths[0]...)
		wantAsked(t, "the first folder, later", s, 2, 1)

		for _, tc := range []struct {
			name      string
			freshness fsm.Freshness
			change    func(*Config)
			heads     int
			pages     int
		}{
			{"never", fsm.FreshNever, func(*Config) {}, 2, 1},
			{"always", fsm.FreshAlways, func(*Config) {}, 100, 0},
			{"switched off", fsm.FreshTTL, func(c *Config) { c.ListAheadLooks = 0 }, 100, 0},
			{"after five", fsm.FreshTTL, func(c *Config) { c.ListAheadLooks = 5 }, 5, 1},
		} {
			cfg := DefaultConfig()
			tc.change(&cfg)
			s, paths := folders(1, 100)
			n := bareNamespace(t, cfg, s, tc.freshness)
			for _, p := range paths[0] {
				if _, err := n.Stat(t.Context(), p, false); err != nil {
					t.Fatal(err)
				}
			}
			wantAsked(t, tc.name, s, tc.heads, tc.pages)
		}
	})
}

// TestListAheadOfWalks has readers walk over 20 folders of 100 files as mounts
// do, who look at each directory on the way.
func TestListAheadOfWalks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // no listing takes longer than its patience
		s, paths := folders(20, 100)
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		const readers = 8
		var wg sync.WaitGroup
		for r := range readers {
			wg.Go(func() {
				for d := range paths {
					for f := r; f < len(paths[d]); f += readers {
						for _, p := range []string{fmt.Sprintf("/d%03d", d), paths[d][f]} {
							if _, err := n.Stat(t.Context(), p, false); err != nil {
								t.Error(err)
							}
						}
					}
				}
			})
		}
		wg.Wait()
		// Two looks and one listing for each folder and for the root. One range finds
		// that the folders are not tiny.
		wantAsked(t, "20 folders of 100", s, 2*21, 21+1)
	})
}

// TestListAheadOfLongDirectory looks at a directory that is too long.
func TestListAheadOfLongDirectory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // no listing takes longer than its patience
		s, paths := folders(1, 6000)
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		look(t, n, paths[0][5000:5002]...)
		wantAsked(t, "the first two", s, 2, 0)
		look(t, n, paths[0][5002])
		wantAsked(t, "the third", s, 1, 4)
		look(t, n, paths[0][:4000]...)
		wantAsked(t, "what the listing has", s, 0, 0)
		look(t, n, paths[0][4500:4510]...)
		wantAsked(t, "a few that it has not", s, 10, 0)
		if _, err := n.Stat(t.Context(), "/d000/none", false); !errors.Is(err, errs.NotFound) {
			t.Errorf("stat of what is not there: %v", err)
		}
		wantAsked(t, "what is not there", s, 1, 0)
		entries := 0
		for _, err := range n.Children(t.Context(), "/d000", nil) {
			if err != nil {
				t.Fatal(err)
			}
			entries++
		}
		wantAsked(t, "all of it", s, 0, 6)
		look(t, n, paths[0]...)
		wantAsked(t, "once it is known", s, 0, 0)
		if entries != len(paths[0]) {
			t.Errorf("%d entries, want %d", entries, len(paths[0]))
		}
		time.Sleep(61 * time.Second)
		look(t, n, paths[0][5000:5010]...)
		wantAsked(t, "later", s, 10, 4)
	})
}

// TestListAheadRefused has rights to look at files, but none to list.
func TestListAheadRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, paths := folders(1, 100)
		s.FailLists(errs.E(errs.Permission, "list", "d000", nil))
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshNever)
		look(t, n, paths[0][:50]...)
		wantAsked(t, "refused, also as a range", s, 50, 2)
		s.FailLists(nil)
		time.Sleep(61 * time.Second)
		look(t, n, paths[0]...)
		wantAsked(t, "allowed", s, 2, 1)
	})
}

// TestListAheadIsShared holds a listing while others come, leave, and give up.
func TestListAheadIsShared(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, paths := folders(1, 100)
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		look(t, n, paths[0][:2]...)
		wantAsked(t, "the first two", s, 2, 0)
		hold := make(chan struct{})
		s.WaitFor(hold)
		impatient, cancel := context.WithCancel(t.Context())
		gone := make(chan error, 1)
		go func() {
			_, err := n.Stat(impatient, paths[0][2], false)
			gone <- err
		}()
		synctest.Wait()
		var wg sync.WaitGroup
		for _, p := range append([]string{"/d000/none"}, paths[0][3:50]...) {
			wg.Go(func() {
				_, err := n.Stat(t.Context(), p, false)
				if none := p == "/d000/none"; (err != nil) != none || (none && !errors.Is(err, errs.NotFound)) {
					t.Errorf("stat %s: %v", p, err)
				}
			})
		}
		synctest.Wait()
		cancel()
		if err := <-gone; !errors.Is(err, context.Canceled) {
			t.Errorf("who left: %v", err)
		}
		time.Sleep(listTimeout / 2)
		close(hold)
		wg.Wait()
		wantAsked(t, "all others", s, 0, 1)
	})
	synctest.Test(t, func(t *testing.T) {
		s, paths := folders(1, 100)
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		look(t, n, paths[0][:2]...)
		hold := make(chan struct{})
		s.WaitFor(hold)
		done := make(chan error, 1)
		go func() {
			_, err := n.Stat(t.Context(), paths[0][2], false)
			done <- err
		}()
		time.Sleep(listTimeout + time.Millisecond)
		synctest.Wait()
		wantAsked(t, "a listing that hangs", s, 3, 1)
		close(hold)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// TestWalkFillsCache reads a tree that was listed as a load job lists it.
func TestWalkFillsCache(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		files := map[string]string{
			"a": "1", "b": "22", "b-": "3", "b/c/d": "4", "b/c/e": "5", "b/f": "6", "b/g/h/i": "7", "b0": "8",
		}
		walk := func(n *Namespace, p, after string, most int) {
			t.Helper()
			for _, err := range n.Files(t.Context(), p, Part{After: after}, nil) {
				if err != nil {
					t.Fatal(err)
				}
				if most--; most == 0 {
					return
				}
			}
		}
		var paths []string
		for p := range files {
			paths = append(paths, "/"+p)
		}
		s := memufs.New(files)
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		walk(n, "/", "", 0)
		wantAsked(t, "a walk", s, 0, 1)
		look(t, n, append(paths, "/b/c", "/b/g", "/b/g/h")...)
		wantAsked(t, "what it found", s, 0, 0)
		if f, err := n.Stat(t.Context(), "/b", false); err != nil || f.Info.Size != 2 {
			t.Errorf("what is a file and a directory: %+v, %v", f, err)
		}
		if _, err := n.Stat(t.Context(), "/b/none", false); !errors.Is(err, errs.NotFound) {
			t.Errorf("what is not there: %v", err)
		}
		wantAsked(t, "what is not there", s, 1, 0)
		time.Sleep(61 * time.Second)
		walk(n, "/b", "/b/c/d", 0)
		look(t, n, "/b/c/e", "/b/f", "/b/g/h/i")
		wantAsked(t, "a part of the tree", s, 0, 1)
		look(t, n, "/b/c/d")
		wantAsked(t, "what was before that part", s, 1, 0)
		time.Sleep(61 * time.Second)
		walk(n, "/", "", 4)
		look(t, n, "/a", "/b-", "/b/c/d")
		wantAsked(t, "a walk that ended early", s, 0, 1)

		s = memufs.New(files)
		n = bareNamespace(t, DefaultConfig(), s, fsm.FreshAlways)
		walk(n, "/", "", 0)
		if entries, _ := n.cache.size(); entries != 0 {
			t.Errorf("freshness always: %d entries are kept", entries)
		}

		cfg := DefaultConfig()
		cfg.MetadataCacheBytes = 1 << 20
		s, _ = folders(10, 1000)
		n = bareNamespace(t, cfg, s, fsm.FreshTTL)
		walk(n, "/", "", 0)
		if entries, bytes := n.cache.size(); entries == 0 || bytes > 1<<20/walkShare+10_000 {
			t.Errorf("%d entries of %d bytes are kept", entries, bytes)
		}
	})
}

// hidingStore has names that its listings do not show, as HDFS has its snapshots.
type hidingStore struct {
	*memufs.Store
}

func (s hidingStore) List(ctx context.Context, dir string, o ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	return func(yield func(ufs.Info, error) bool) {
		for info, err := range s.Store.List(ctx, dir, o) {
			if _, name := splitPath(info.Path); name != ".snapshot" && !yield(info, err) {
				return
			}
		}
	}
}

// TestSnapshotsByName: snapshots are found by name, also where the whole listing of their
// directory is known, and a lookup of them does not spoil that.
func TestSnapshotsByName(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, paths := folders(1, 100)
		s.Set("d000/.snapshot/s1/f", "old")
		n := bareNamespace(t, DefaultConfig(), hidingStore{s}, fsm.FreshTTL)
		refresh(t, n)
		for range 10 {
			if names, _ := list(t, n, "/d000"); names != 100 {
				t.Errorf("%d names are listed", names)
			}
			look(t, n, "/d000/.snapshot", "/d000/.snapshot/s1", "/d000/.snapshot/s1/f")
			look(t, n, paths[0]...)
			if _, err := n.Stat(t.Context(), "/d000/.zfs", false); !errors.Is(err, errs.NotFound) {
				t.Errorf("what is not there: %v", err)
			}
			time.Sleep(ttl / 2)
		}
		// The first listing, and each lookup of .snapshot, .zfs, s1 and f in five ttls.
		if f := n.Figures(); f.Misses > 1+4*5 {
			t.Errorf("%+v", f)
		}
	})
}

// TestSlowListing: who asks more than a ttl after a listing began gets a newer one, and
// that one is kept.
func TestSlowListing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, _ := folders(1, 100)
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		hold := make(chan struct{})
		s.WaitFor(hold)
		go func() {
			for _, err := range n.Children(t.Context(), "/d000", nil) {
				if err != nil {
					t.Error(err)
				}
			}
		}()
		time.Sleep(ttl)
		s.WaitFor(nil)
		time.AfterFunc(time.Second, func() { close(hold) })
		list(t, n, "/d000")
		wantAsked(t, "two readers, a ttl apart", s, 0, 2)
		time.Sleep(2 * time.Second)
		list(t, n, "/d000")
		wantAsked(t, "when the slow listing has ended", s, 0, 0)
	})
}

// TestListAheadOfRemovals removes files that were written after their directory was listed.
func TestListAheadOfRemovals(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, paths := folders(2, 100)
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
		remove := func(p string) (lookups int) {
			if _, ok := n.Cached(p); !ok {
				lookups++
			}
			n.Removing(t.Context(), p)
			synctest.Wait()
			n.Wrote([]string{p}, nil)
			if _, ok := n.Cached(p); ok {
				t.Errorf("%s is cached after its removal", p)
			}
			return lookups
		}
		list(t, n, "/d000")
		n.Wrote(paths[0], nil)
		lookups := 0
		for _, p := range paths[0] {
			lookups += remove(p)
		}
		if lookups != manyRemovals {
			t.Errorf("%d lookups, want %d", lookups, manyRemovals)
		}
		wantAsked(t, "written, then removed", s, 0, 2)
		for _, p := range paths[1] {
			n.Wrote([]string{p}, nil)
			remove(p)
		}
		wantAsked(t, "each removed as soon as it is written", s, 0, 5)
	})
}
