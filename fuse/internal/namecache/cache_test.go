package namecache

import (
	"fmt"
	"math"
	"sync"
	"testing"
	"time"

	"millrace/block"
	"millrace/client"
)

func TestEntriesFreshness(t *testing.T) {
	c := newEntryCache(1 << 20)
	now := time.Now()
	c.put(entry("/x", "1", now.Add(time.Minute)), now, nil)
	a, ok := c.Get("/x")
	if !ok || !a.Fresh(now) || a.Fresh(now.Add(time.Minute)) || a.Entry.Tag != "1" {
		t.Fatalf("%+v %v", a, ok)
	}
	c.put(entry("/x", "0", now.Add(time.Hour)), now.Add(-1), nil)
	if a, _ := c.Get("/x"); a.Entry.Tag != "1" {
		t.Error("an older answer replaced a newer one")
	}
	c.PutAbsent("/x", now.Add(1), now.Add(time.Minute))
	if a, _ := c.Get("/x"); a.Entry != nil || !a.Fresh(now) {
		t.Errorf("%+v", a)
	}
	c.Drop("/x")
	if _, ok := c.Get("/x"); ok || c.Bytes() != 0 || c.Len() != 0 {
		t.Error("dropped, but there", c.Bytes(), c.Len())
	}
}

func TestEntriesKeepTickets(t *testing.T) {
	c := newEntryCache(1 << 20)
	now := time.Now()
	e := entry("/x", "1", now)
	e.Ticket = &block.Ticket{FileID: e.FileID}
	c.put(e, now, nil)
	c.put(entry("/x", "1", now.Add(time.Hour)), now.Add(1), nil)
	if a, _ := c.Get("/x"); a.Entry.Ticket == nil || !a.Until.Equal(now.Add(time.Hour)) {
		t.Errorf("an answer without a ticket took the ticket away: %+v", a.Entry)
	}
	c.put(entry("/x", "2", now), now.Add(2), nil)
	if a, _ := c.Get("/x"); a.Entry.Ticket != nil {
		t.Error("a version has the ticket of another")
	}
}

func TestEntriesAreBounded(t *testing.T) {
	const limit = 1 << 20
	c := newEntryCache(limit)
	now := time.Now()
	for i := range 200 { // what programs use
		p := fmt.Sprintf("/used/%d", i)
		c.put(entry(p, "1", now.Add(time.Hour)), now, nil)
		c.Get(p) // as LOOKUP does
		c.Get(p) // as OPEN does
	}
	for i := range 100_000 { // a listing and a look, and nobody comes back
		p := fmt.Sprintf("/scan/%d", i)
		c.put(entry(p, "1", now.Add(time.Hour)), now, nil)
		c.Get(p)
		if c.Bytes() > limit {
			t.Fatalf("%d bytes after %d entries", c.Bytes(), i)
		}
	}
	for i := range 200 {
		if _, ok := c.Get(fmt.Sprintf("/used/%d", i)); !ok {
			t.Errorf("/used/%d was driven out by a scan", i)
		}
	}
	if n := c.Len(); n < 1000 {
		t.Errorf("only %d entries in %d bytes", n, limit)
	}
}

// TestEntriesOfAScanStay lists names and looks at each one a while later, as
// find does, which reads a part of a directory before it looks at it: nearly
// all of the cache is for that.
func TestEntriesOfAScanStay(t *testing.T) {
	const limit = 1 << 20
	c := newEntryCache(limit)
	now := time.Now()
	name := func(i int) string { return fmt.Sprintf("/scan/%d", i) }
	behind := limit / 2 / (answerOverhead + len(name(100_000)) + 1)
	missed := 0
	for i := range 30_000 {
		c.put(entry(name(i), "1", now.Add(time.Hour)), now, nil)
		if i >= behind {
			if _, ok := c.Get(name(i - behind)); !ok {
				missed++
			}
		}
	}
	if missed > 0 {
		t.Errorf("%d names were forgotten before anybody looked at them", missed)
	}
}

// listAll puts a listing of a directory of n files.
func listAll(c *Cache, dir string, n int, asked, until time.Time) *listing {
	l := c.whole.begin(dir)
	for i := range n {
		c.put(entry(fmt.Sprintf("%s/%d", dir, i), "1", until), asked, l)
	}
	c.whole.end(l, until, until)
	return l
}

func TestWholeListingsKnowWhatIsNotThere(t *testing.T) {
	now := time.Now()
	until := now.Add(time.Minute)
	missing := func(c *Cache, p string) bool {
		_, ok := c.Absent(p, now)
		return ok
	}
	for name, tc := range map[string]struct {
		do   func(c *Cache)
		want bool
	}{
		"whole":      {func(c *Cache) { listAll(c, "/d", 10, now, until) }, true},
		"no listing": {func(*Cache) {}, false},
		"under way": {func(c *Cache) {
			l := c.whole.begin("/d")
			c.put(entry("/d/1", "1", until), now, l)
		}, false},
		"broken off": {func(c *Cache) { c.whole.end(c.whole.begin("/d"), time.Time{}, time.Time{}) }, false},
		"not fresh":  {func(c *Cache) { listAll(c, "/d", 10, now, now) }, false},
		"another began": {func(c *Cache) {
			listAll(c, "/d", 10, now, until)
			c.whole.begin("/d")
		}, false},
		"a name came": {func(c *Cache) {
			listAll(c, "/d", 10, now, until)
			c.put(entry("/d/new", "1", until), now.Add(1), nil)
		}, false},
		"a name came while it was under way": {func(c *Cache) {
			l := c.whole.begin("/d")
			c.put(entry("/d/new", "1", until), now.Add(1), nil)
			c.whole.end(l, until, until)
		}, false},
		"a version came": {func(c *Cache) {
			listAll(c, "/d", 10, now, until)
			c.put(entry("/d/3", "2", until), now.Add(1), nil)
		}, true},
		"a name is doubted": {func(c *Cache) {
			listAll(c, "/d", 10, now, until)
			c.Drop("/d/3")
		}, false},
		"names were evicted": {func(c *Cache) {
			listAll(c, "/d", 10, now, until)
			listAll(c, "/e", 10_000, now, until)
		}, false},
		"it is larger than the cache": {func(c *Cache) { listAll(c, "/d", 10_000, now, until) }, false},
	} {
		c := newEntryCache(1 << 20)
		tc.do(c)
		if got := missing(c, "/d/none"); got != tc.want {
			t.Errorf("%s: absent = %v, want %v", name, got, tc.want)
		}
		if missing(c, "/d/.snapshot") {
			t.Errorf("%s: snapshots are absent, which no listing shows", name)
		}
		if missing(c, "/d/3") && tc.want {
			t.Errorf("%s: a name of the listing is absent", name)
		}
		if missing(c, "/other/none") {
			t.Errorf("%s: a name of another directory is absent", name)
		}
	}
}

// TestNamesBesideManyHiddenOnes looks up names of a directory that has very many which
// cannot be listed. That takes about as long as beside a few, and not as long as
// looking through all of them.
func TestNamesBesideManyHiddenOnes(t *testing.T) {
	few, many := lookupBeside(t, 10), lookupBeside(t, 300_000)
	if many > 20*few {
		t.Errorf("a name takes %v beside very many hidden ones, and %v beside a few", many, few)
	}
}

// lookupBeside returns what it takes at least to look up a missing name and a hidden
// one beside n hidden ones. The least of many times is what nothing else disturbs.
func lookupBeside(t *testing.T, n int) time.Duration {
	t.Helper()
	c := newEntryCache(1 << 20)
	now := time.Now()
	l := c.whole.begin("/d")
	hidden := func(i int) string { return fmt.Sprintf("/d/%d/", i) }
	for i := range n {
		l.hide(hidden(i))
	}
	c.whole.end(l, now.Add(time.Hour), now.Add(time.Hour))
	least := time.Duration(math.MaxInt64)
	for i := range 100 {
		missing, there := fmt.Sprintf("/d/%d-", i), hidden(i*7919%n)
		began := time.Now()
		_, isMissing := c.Absent(missing, now)
		_, isHidden := c.Absent(there, now)
		least = min(least, time.Since(began))
		if !isMissing {
			t.Fatal("a missing name is not known to be missing")
		}
		if isHidden {
			t.Fatal("a hidden name is taken to be missing")
		}
	}
	return least
}

// TestEntriesTogether has the race detector look, and checks that a name
// which is always there is never absent.
func TestEntriesTogether(t *testing.T) {
	c := newEntryCache(1 << 20)
	now := time.Now()
	until := now.Add(time.Hour)
	var wg sync.WaitGroup
	for g := range 4 {
		wg.Go(func() {
			for i := range 300 {
				listAll(c, "/d", 20, now.Add(time.Duration(i)), until)
				if g == 0 {
					listAll(c, fmt.Sprintf("/many%d", i), 100, now, until)
				}
				if g == 1 {
					c.Drop(fmt.Sprintf("/d/%d", i%20))
				}
			}
		})
		wg.Go(func() {
			for i := range 3000 {
				p := fmt.Sprintf("/d/%d", i%20)
				c.Get(p)
				if _, ok := c.Absent(p, now); ok {
					t.Errorf("%s is absent", p)
				}
			}
		})
	}
	wg.Wait()
}

// A name that was asked for while its directory is being listed does not spoil
// the listing, unless the listing lacks it.
func TestListingMeetsNames(t *testing.T) {
	c := newEntryCache(1 << 20)
	now := time.Now()
	put := func(p string, by *listing) {
		c.put(&client.Entry{Path: p, ValidUntil: now.Add(time.Hour)}, now, by)
	}
	l := c.whole.begin("/d")
	put("/d/b", nil)
	put("/d/a", l)
	put("/d/b", l)
	c.whole.end(l, now.Add(time.Hour), now.Add(time.Hour))
	if c.whole.of("/d") == nil {
		t.Error("the listing came to the name, and is spoilt")
	}
	l = c.whole.begin("/d")
	put("/d/c", nil)
	put("/d/a", l)
	put("/d/b", l)
	c.whole.end(l, now.Add(time.Hour), now.Add(time.Hour))
	if c.whole.of("/d") != nil {
		t.Error("the listing lacks a name that is there, and counts as whole")
	}
}

func newEntryCache(limit int64) *Cache { return New(limit, nil, nil) }

func entry(p, tag string, valid time.Time) *client.Entry {
	e := &client.Entry{Path: p, Size: 3, MTime: time.Unix(1_600_000_000, 0), Tag: tag, ValidUntil: valid}
	e.FileID = block.DeriveFileID(1, p, tag, 3, block.DefaultBlockSize)
	return e
}
