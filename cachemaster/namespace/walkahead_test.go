package namespace

import (
	"context"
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

const roundTrip = 30 * time.Millisecond

// farStore answers each listing after a round trip, and counts those under way.
type farStore struct {
	*memufs.Store

	mu            sync.Mutex
	running, most int
}

func (s *farStore) List(ctx context.Context, dir string, o ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	s.count(1)
	defer s.count(-1)
	time.Sleep(roundTrip)
	return s.Store.List(ctx, dir, o)
}

func (s *farStore) count(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running += n
	s.most = max(s.most, s.running)
}

// farTree returns a namespace of a tree with so many subdirectories at each level, and files in the last.
func farTree(t *testing.T, options map[string]string, files int, widths ...int) (*Namespace, *farStore) {
	t.Helper()
	s := &farStore{Store: memufs.New(nil)}
	var fill func(dir string, widths []int)
	fill = func(dir string, widths []int) {
		if len(widths) == 0 {
			for f := range files {
				s.Set(fmt.Sprint(dir, "f", f), "x")
			}
			return
		}
		for d := range widths[0] {
			fill(fmt.Sprint(dir, d, "/"), widths[1:])
		}
	}
	fill("", widths)
	n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
	n.state().Mounts[0].Options = options
	return n, s
}

// finder walks a tree as find does.
type finder struct {
	skip  func(dir string) bool
	dirs  int
	files int
}

func (f *finder) walk(t *testing.T, n *Namespace, dir string) {
	t.Helper()
	var below []string
	f.dirs++
	for e, err := range n.Children(t.Context(), dir, nil) {
		switch {
		case err != nil:
			t.Fatal(err)
		case e.Info.Type == ufs.Dir:
			below = append(below, e.Path)
		default:
			f.files++
		}
	}
	for _, sub := range below {
		if f.skip == nil || !f.skip(sub) {
			f.walk(t, n, sub)
		}
	}
}

// pagesAtRest returns the requests for listings once all have ended.
func (s *farStore) pagesAtRest() int {
	time.Sleep(walkIdle)
	_, pages := s.Requests()
	return pages
}

func TestWalkAhead(t *testing.T) {
	t.Parallel()
	deeperThan := func(depth int) func(string) bool {
		return func(dir string) bool { return depthOf(dir[1:]) > depth }
	}
	for _, tc := range []struct {
		name       string
		options    map[string]string
		widths     []int
		files      int
		skip       func(string) bool
		pages      int
		roundTrips int // at most
		atOnce     int // at most, with the program's own
	}{
		{name: "flat", widths: []int{1000}, files: 1, pages: 1001, roundTrips: 70, atOnce: maxListsAhead + 1},
		{name: "nested", widths: []int{10, 10, 10}, files: 1, pages: 1111, roundTrips: 100, atOnce: maxListsAhead + 1},
		{name: "to a depth", widths: []int{100, 5}, files: 1, skip: deeperThan(1), pages: 101, roundTrips: 20, atOnce: maxListsAhead + 1},
		{name: "two pages each", widths: []int{10}, files: 1001, pages: 21, roundTrips: 9, atOnce: maxListsAhead},
		{name: "max_requests", options: map[string]string{ufs.OptionMaxRequests: "40"}, widths: []int{100}, files: 1, pages: 101, roundTrips: 45, atOnce: 4 + 1},
		{name: "few max_requests", options: map[string]string{ufs.OptionMaxRequests: "9"}, widths: []int{20}, files: 1, pages: 21, roundTrips: 21, atOnce: 1},
		{name: "off", options: map[string]string{ufs.OptionReadAhead: ufs.ReadAheadOff}, widths: []int{20}, files: 1, pages: 21, roundTrips: 21, atOnce: 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, s := farTree(t, tc.options, tc.files, tc.widths...)
				f, began := finder{skip: tc.skip}, time.Now()
				f.walk(t, n, "/")
				trips := int(time.Since(began) / roundTrip)
				t.Logf("%d directories in %d round trips", f.dirs, trips)
				if pages := s.pagesAtRest(); pages != tc.pages || trips > tc.roundTrips || s.most > tc.atOnce {
					t.Errorf("%d requests, %d at once, in %d round trips; want %d, %d and %d", pages, s.most, trips, tc.pages, tc.atOnce, tc.roundTrips)
				}
			})
		})
	}
}

func TestWalkAheadWaste(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name               string
		lists, step, extra int
		pause              time.Duration
	}{
		{name: "a few", lists: walkAfter - 2, step: 1},
		{name: "by hand", lists: 20, step: 1, pause: walkIdle},
		{name: "given up", lists: 20, step: 1, extra: 2 * 21},
		{name: "far apart", lists: 20, step: 45, extra: 2 * 21},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, _ := folders(1000, 1)
				far := &farStore{Store: s}
				n := bareNamespace(t, DefaultConfig(), far, fsm.FreshTTL)
				list(t, n, "/")
				for i := range tc.lists {
					time.Sleep(tc.pause)
					list(t, n, fmt.Sprintf("/d%03d", i*tc.step))
				}
				if vain := far.pagesAtRest() - 1 - tc.lists; vain > tc.extra || vain == 0 && tc.extra > 0 {
					t.Errorf("%d requests in vain, want up to %d", vain, tc.extra)
				}
				if renewed := len(n.renewals.dirs); renewed != 1+tc.lists {
					t.Errorf("%d directories are renewed, want the %d that were listed", renewed, 1+tc.lists)
				}
			})
		})
	}
}

// TestWalkAheadIsNotSeen: what was listed ahead is outdated by a write, and its failure is nobody's.
func TestWalkAheadIsNotSeen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, _ := folders(100, 1)
		far := &farStore{Store: s}
		n := bareNamespace(t, DefaultConfig(), far, fsm.FreshTTL)
		list(t, n, "/")
		for i := range walkAfter - 1 {
			list(t, n, fmt.Sprintf("/d%03d", i))
		}
		time.Sleep(2 * roundTrip)
		s.Requests()
		s.Set("d010/new", "x")
		n.Wrote([]string{"/d010/new"}, nil)
		s.FailLists(errs.E(errs.Throttled, "list", "", nil))
		list(t, n, "/d009")
		if pages := far.pagesAtRest(); pages != 1 {
			t.Errorf("%d requests, want one that fails ahead of the program", pages)
		}
		s.FailLists(nil)
		if names, _ := list(t, n, "/d010"); names != 2 {
			t.Errorf("%d names after a write", names)
		}
		var f finder
		if f.walk(t, n, "/"); f.files != 101 {
			t.Errorf("%d files", f.files)
		}
	})
}

// TestListingEndsAfterMiss: a listing that ends between a caller's cache miss and its join is not made again.
func TestListingEndsAfterMiss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, s := farTree(t, nil, 3)
		list(t, n, "/")
		synctest.Wait()
		r, err := n.listUncached(t.Context(), n.state().Index, n.state().Mounts[0], "", 0, true)
		if err != nil {
			t.Fatal(err)
		}
		defer r.leave()
		whole := keeps(t.Context(), r)
		if pages := s.pagesAtRest(); !whole || r.pos != 3 || pages != 1 {
			t.Errorf("%d names (whole: %v) for %d requests, want 3 for one", r.pos, whole, pages)
		}
	})
}

// TestJoinEndingListing: a program that comes just after a listing ahead was cut gets its own.
func TestJoinEndingListing(t *testing.T) {
	t.Parallel()
	l := newListing(10, origin{}, time.Time{}, time.Time{})
	l.join(1)
	if l.add(t.Context(), ufs.Info{}) == nil {
		t.Fatal("the listing goes on")
	}
	if _, ok := l.join(0); ok {
		t.Error("joined a listing that will not be whole")
	}
}
