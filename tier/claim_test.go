package tier

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/block"
	"millrace/internal/errs"
)

// loadFor fills a file as a load job does.
func loadFor(s *Store, c *Claim, f File) error { return loadExtent(s, c, f, f.Geometry().Whole()) }

// loadExtent is loadFor for a part of a file.
func loadExtent(s *Store, c *Claim, f File, e block.Extent) error {
	h, err := s.Acquire(f, e)
	if err != nil {
		return err
	}
	defer h.Release()
	h.Claim(c)
	r, err := h.ReserveFor(c, e)
	if err != nil {
		return err
	}
	defer r.Release()
	first, end := f.Geometry().PageRange(e)
	for page := first; page < end; page++ {
		if _, err := r.Fill(page, pageBytes(f, page)); err != nil {
			return err
		}
	}
	return nil
}

func mustLoad(t *testing.T, s *Store, c *Claim, f File) {
	t.Helper()
	if err := loadFor(s, c, f); err != nil {
		t.Fatalf("load %s: %v", f.Path, err)
	}
}

func wantLost(t *testing.T, c *Claim, want ...LostFile) {
	t.Helper()
	if d := cmp.Diff(Lost{Files: want}, c.Lost()); d != "" {
		t.Errorf("lost: (-want +got)\n%s", d)
	}
}

// lostOf is a file that is gone.
func lostOf(f File) LostFile {
	return LostFile{ID: f.ID, MountID: f.MountID, Path: f.Path, Length: f.Length, Bytes: f.Length}
}

func isWhole(s *Store, f File) bool {
	_, bytes := s.Cached(f.ID)
	return bytes == f.Length
}

// TestJobsKeepWhatTheyClaimed fills a cache for load jobs: what others left
// gives way, and nothing that a job loaded or found does, in one piece or by
// block.
func TestJobsKeepWhatTheyClaimed(t *testing.T) {
	for _, tc := range []struct {
		name string
		file func(i int) File
	}{
		{"small", func(i int) File { return testFile(fmt.Sprint("job/", i), "1", mib) }},
		{"by block", func(i int) File { return testFileBlocks(fmt.Sprint("job/", i), "1", wholeLimit+mib, 4*mib) }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			const capacity = 32 * mib
			s := openStore(t, t.TempDir(), capacity, withFS(quick()))
			for i := range 40 {
				fill(t, s, testFile(fmt.Sprint("old/", i), "1", mib))
			}
			found := testFile("old/39", "1", mib)
			c, other := s.Claim(), s.Claim()
			defer c.Release()
			defer other.Release()
			mustLoad(t, s, c, found) // it is cached already

			var loaded []block.Extent
			var files []File
			var err error
			for i := 0; err == nil; i++ {
				f := tc.file(i)
				claim := []*Claim{c, other}[i%2]
				// A job loads a block at a time.
				g := f.Geometry()
				for b := int64(0); b < g.Blocks() && err == nil; b++ {
					if err = loadExtent(s, claim, f, g.Block(b)); err == nil {
						loaded, files = append(loaded, g.Block(b)), append(files, f)
					}
				}
			}
			if !errors.Is(err, errs.NoSpace) {
				t.Fatal(err)
			}
			var sum int64
			for i, f := range files {
				h, err := s.Acquire(f, loaded[i])
				if err != nil {
					t.Fatal(err)
				}
				if m := h.Missing(); m != nil {
					t.Errorf("%v of %s is missing, of %v", m, f.Path, loaded[i])
				}
				h.Release()
				sum += loaded[i].Length
			}
			if sum < capacity*3/4 {
				t.Errorf("%d bytes were loaded into %d", sum, capacity)
			}
			if !isWhole(s, found) {
				t.Error("what the job found was evicted")
			}
			wantLost(t, c)
			wantLost(t, other)
			checkLedger(t, s)
		})
	}
}

// TestClaimKnowsWhatItLost: reads evict, users drop, disks rot and files
// change; what is cached in the end is no loss.
func TestClaimKnowsWhatItLost(t *testing.T) {
	s := openStore(t, t.TempDir(), 16*mib, withFS(quick()))
	c := s.Claim()
	defer c.Release()
	files := map[string]File{}
	for _, name := range []string{"dropped", "again", "changed", "rotten", "stays"} {
		files[name] = testFile(name, "1", 2*page+5)
		mustLoad(t, s, c, files[name])
	}
	wantLost(t, c)
	for _, name := range []string{"dropped", "again"} {
		if n, _, err := s.Drop(1, name); n != 1 || err != nil {
			t.Fatal(n, err)
		}
	}
	again, dropped := lostOf(files["again"]), lostOf(files["dropped"])
	wantLost(t, c, again, dropped)
	fill(t, s, files["again"])
	wantLost(t, c, dropped)

	h, err := s.Acquire(files["rotten"], files["rotten"].Geometry().Whole())
	if err != nil {
		t.Fatal(err)
	}
	if !h.giveUp(1) {
		t.Fatal("the page was gone")
	}
	h.Release()
	rotten := lostOf(files["rotten"])
	rotten.Bytes = page
	wantLost(t, c, dropped, rotten)

	fill(t, s, testFile("changed", "2", page))
	for i := 0; s.lookup(files["stays"].ID) != nil; i++ {
		fill(t, s, testFile(fmt.Sprint("read/", i), "1", mib))
	}
	lost := map[string]int64{}
	for _, f := range c.Lost().Files {
		lost[f.Path] = f.Bytes
	}
	if lost["stays"] != 2*page+5 || lost["dropped"] != 2*page+5 || lost["changed"] != 0 {
		t.Errorf("lost: %v", lost)
	}
}

// TestMovedIsNotLost: a file that changes its tier keeps its claims.
func TestMovedIsNotLost(t *testing.T) {
	s := twoTiers(t, t.TempDir())
	c := s.Claim()
	defer c.Release()
	f := testFile("f", "1", 2*page)
	fillIn(t, s, "ssd", f)
	mustLoad(t, s, c, f)
	if err := moveTo(t, s, f, "mem"); err != nil {
		t.Fatal(err)
	}
	wantLost(t, c)
	if _, _, err := s.Drop(1, ""); err != nil {
		t.Fatal(err)
	}
	wantLost(t, c, lostOf(f))
}

// TestClaimsEnd: what a job claimed that has ended gives way to others, however
// many jobs there are at a time or were, and however much they claimed.
func TestClaimsEnd(t *testing.T) {
	s := openStore(t, t.TempDir(), 8*mib, withFS(quick()))
	for round := range 3 * claimSlots {
		var all []*Claim
		for range 1 + round%(2*claimSlots) {
			all = append(all, s.Claim())
		}
		c := all[len(all)-1]
		if round%2 == 0 { // as if it had claimed many
			s.claims.mu.Lock()
			s.claims.slots[c.slot].many = true
			s.claims.slots[c.slot].few = nil
			s.claims.mu.Unlock()
		}
		for i := range 5 { // more than half of the space: those of the last round must go
			mustLoad(t, s, c, testFile(fmt.Sprint(round, "/", i), "1", mib))
		}
		wantLost(t, c)
		for _, c := range all {
			c.Release()
			c.Release()
		}
	}
	for i := range s.claims.slots {
		if n := len(s.claims.slots[i].holders); n != 0 {
			t.Errorf("slot %d is held by %d", i, n)
		}
	}
}

// TestLossesAreBounded: a claim counts what it does not name.
func TestLossesAreBounded(t *testing.T) {
	s := openStore(t, t.TempDir(), 8*mib)
	c := s.Claim()
	defer c.Release()
	f := testFile("f", "1", page)
	s.claims.mu.Lock()
	for i := range maxLost + 7 {
		f.ID[0], f.ID[1] = byte(i), byte(i>>8)
		c.remember(lostPages{file: f, end: 1, bytes: page})
	}
	s.claims.mu.Unlock()
	if l := c.Lost(); len(l.Files) != maxLost || l.MoreFiles != 7 || l.MoreBytes != 7*page {
		t.Errorf("%d named, %d of %d bytes more", len(l.Files), l.MoreFiles, l.MoreBytes)
	}
}

// TestLossesOfOthers: of claims that share their bits, none has the losses of
// another, by name or not, as long as it is known where its files are.
func TestLossesOfOthers(t *testing.T) {
	s := openStore(t, t.TempDir(), 8*mib)
	var all []*Claim
	for i := range claimSlots + 1 {
		c := s.Claim()
		t.Cleanup(c.Release)
		c.Within([]Place{{1, fmt.Sprint("job", i)}})
		all = append(all, c)
	}
	first, last := all[0], all[claimSlots]
	if first.slot != last.slot {
		t.Fatal("they share no slot")
	}
	f := testFile("job0/f", "1", page)
	mustLoad(t, s, first, f)
	if _, _, err := s.Drop(1, ""); err != nil {
		t.Fatal(err)
	}
	wantLost(t, first, lostOf(f))
	wantLost(t, last)
	last.Within(nil)
	fill(t, s, f)
	mustLoad(t, s, first, f)
	if _, _, err := s.Drop(1, ""); err != nil {
		t.Fatal(err)
	}
	wantLost(t, last, lostOf(f))
}

// TestVictimBut: what is spared is passed over, however many units that are, and
// the one that is not is found, young or old.
func TestVictimBut(t *testing.T) {
	q, all := pacedOf(3 * searchStep)
	if q.nextToEvictExcept(func(*unit) bool { return true }) != nil {
		t.Fatal("a spared unit is evictable")
	}
	for _, i := range []int{5, 2 * searchStep, 3*searchStep - 1} {
		if u := q.nextToEvictExcept(func(u *unit) bool { return u != all[i] }); u != all[i] {
			t.Fatalf("unit %d was not found", i)
		}
	}
	q, all = pacedOf(64) // the last four are young
	first, second := q.nextToEvictExcept(func(*unit) bool { return false }), q.nextToEvictExcept(func(*unit) bool { return false })
	if first != all[60] || second != all[61] {
		t.Error("the young do not come in turn")
	}
	if (&paced{}).nextToEvictExcept(func(*unit) bool { return false }) != nil {
		t.Error("a candidate in an empty order")
	}
}

// watchedSearch says when its directory is searched for long.
type watchedSearch struct {
	policy

	searched func()
}

func (w watchedSearch) nextToEvictExcept(spared func(u *unit) bool) *unit {
	w.searched()
	return w.policy.nextToEvictExcept(spared)
}

// TestReadsNeedNotWaitForSearch: while a load job goes over all that is cached in
// search of a candidate, reads can make space.
func TestReadsNeedNotWaitForSearch(t *testing.T) {
	s := openStore(t, t.TempDir(), 8*mib, withFS(quick()))
	c := s.Claim()
	defer c.Release()
	d, searches := s.dirs[0], 0
	searched := func() {
		searches++
		free := make(chan struct{})
		go func() {
			defer close(free)
			d.indexSpace.mu.Lock()
			defer d.indexSpace.mu.Unlock()
			d.evictMu.Lock()
			defer d.evictMu.Unlock()
		}()
		select {
		case <-free:
		case <-time.After(10 * time.Second):
			t.Error("reads cannot make room during a search")
		}
	}
	d.evictMu.Lock()
	d.queue = watchedSearch{d.queue, searched}
	d.evictMu.Unlock()
	var err error
	for i := 0; err == nil; i++ {
		err = loadFor(s, c, testFile(fmt.Sprint("f", i), "1", mib))
	}
	if !errors.Is(err, errs.NoSpace) || searches == 0 {
		t.Errorf("%d searches, then %v", searches, err)
	}
}

// TestGlance: a look at a bounded number of units goes on where the last one ended.
func TestGlance(t *testing.T) {
	q, all := pacedOf(3 * searchStep)
	looks := 0
	spared := func(u *unit) bool { looks++; return u != all[2*searchStep] }
	glances := 1
	for ; q.glance(spared) == nil && glances < 10; glances++ {
		if looks > searchStep {
			t.Fatalf("%d units were looked at", looks)
		}
		looks = 0
	}
	if glances == 1 || glances == 10 {
		t.Errorf("it took %d glances", glances)
	}
}

// TestExpectedStays: what a job may find next gives way to others, and not to
// what it loads before that.
func TestExpectedStays(t *testing.T) {
	s := openStore(t, t.TempDir(), 16*mib, withFS(quick()))
	for i := range 6 {
		fill(t, s, testFile(fmt.Sprint("set/z", i), "1", mib))
	}
	for i := range 6 {
		fill(t, s, testFile(fmt.Sprint("settings/", i), "1", mib))
	}
	c := s.Claim()
	defer c.Release()
	c.Expect([]Place{{2, ""}, {1, "set"}})
	var err error
	loaded := 0
	for ; err == nil; loaded++ {
		err = loadFor(s, c, testFile(fmt.Sprint("set/a", loaded), "1", mib))
	}
	if !errors.Is(err, errs.NoSpace) || loaded < 6 {
		t.Errorf("%d files were loaded: %v", loaded-1, err)
	}
	for i := range 6 {
		if !isWhole(s, testFile(fmt.Sprint("set/z", i), "1", mib)) {
			t.Errorf("set/z%d was evicted before the job came to it", i)
		}
	}
	if !s.AnyUnclaimed() {
		t.Error("nothing could give way")
	}
	c.Expect(nil)
	for i := range 6 {
		mustLoad(t, s, c, testFile(fmt.Sprint("set/b", i), "1", mib))
	}
	if s.AnyUnclaimed() {
		t.Error("something is left that nobody claimed")
	}
}
