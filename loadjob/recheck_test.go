package loadjob

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"millrace/internal/errs"
)

// changing is a job over files that a test replaces. A file's length is its version.
type changing struct {
	src     listing
	loaded  func(path string) // is called after each item
	fetched []string
	failed  []string
}

func newChanging(paths ...string) *changing {
	c := &changing{loaded: func(string) {}}
	for _, p := range paths {
		c.src.files = append(c.src.files, FileEntry{Path: p, Ticket: ticket(p, 1)})
	}
	return c
}

func (c *changing) index(p string) int {
	return slices.IndexFunc(c.src.files, func(e FileEntry) bool { return e.Path == p })
}

func (c *changing) replace(p string) {
	e := &c.src.files[c.index(p)]
	e.Ticket, e.Modified = ticket(p, e.Ticket.Length+1), time.Unix(1, 0)
}

// run lists all of a pass before it loads anything of it.
func (c *changing) run(t *testing.T, job Job, limit int) (Progress, *Recheck) {
	t.Helper()
	job.Paths = []string{"/"}
	tr := NewTracker(job, DefaultConfig(), func(f Failure) { c.failed = append(c.failed, f.Path) })
	re := NewRecheck(job, tr)
	re.limit = limit
	load := func(items []*Item) {
		for _, item := range items {
			r := Result{Number: item.Number, Err: errs.Stale}
			if i := c.index(item.Path()); i >= 0 && c.src.files[i].Ticket.FileID == item.Ticket.FileID {
				r.Loaded, r.Err = item.Extent().Length, nil
				c.fetched = append(c.fetched, fmt.Sprint(item.Path(), item.Ticket.Length))
			}
			tr.Done(r)
			c.loaded(item.Path())
		}
	}
	load(collect(t, tr, job, c.src))
	for committed := tr.Snapshot(); re.Next(); {
		var items []*Item
		tr.Planned(re.Plan(t.Context(), c.src, func(i *Item) error {
			tr.Add(i)
			items = append(items, i)
			return nil
		}))
		if now := tr.Snapshot(); now != committed {
			t.Errorf("a pass would commit %+v after %+v", now, committed)
		}
		load(items)
	}
	p, ok := tr.Finished()
	if !ok || !p.Files.Exact() || !p.Bytes.Exact() {
		t.Errorf("finished: %v, %+v", ok, p)
	}
	return p, re
}

// after has f called once, when a file was loaded.
func (c *changing) after(path string, f func()) {
	c.loaded = func(p string) {
		if p == path {
			c.loaded = func(string) {}
			f()
		}
	}
}

func TestReplacedFilesAreLoadedAnew(t *testing.T) {
	c := newChanging("/a", "/b", "/c", "/d")
	c.after("/b", func() {
		c.replace("/a")
		c.replace("/c")
		c.src.files[3] = FileEntry{Path: "/new", Ticket: ticket("/new", 1)} // and /d is removed
	})
	p, re := c.run(t, Job{}, maxVersions)
	if p.State != Succeeded || p.Files != (Sums{Listed: 4, Loaded: 3, Gone: 1}) || p.Bytes != (Sums{Listed: 6, Loaded: 5, Gone: 1}) {
		t.Errorf("%+v", p)
	}
	if !slices.Equal(c.fetched, []string{"/a1", "/b1", "/a2", "/c2"}) || re.Missed() {
		t.Errorf("fetched %v, missed some: %v", c.fetched, re.Missed())
	}
	if !re.Outdated("/a", ticket("/a", 1).FileID[:]) || re.Outdated("/a", ticket("/a", 2).FileID[:]) {
		t.Error("the versions of /a are not told apart")
	}
}

func TestFileThatKeepsChangingFails(t *testing.T) {
	c := newChanging("/a", "/b")
	c.loaded = func(p string) {
		if p == "/a" {
			c.replace(p)
		}
	}
	p, _ := c.run(t, Job{}, maxVersions)
	if p.State != Failed || p.Files != (Sums{Listed: 2, Loaded: 1, Failed: 1}) || !slices.Equal(c.failed, []string{"/a"}) || len(c.fetched) != 2+maxReloads {
		t.Errorf("%+v; failed %v, fetched %v", p, c.failed, c.fetched)
	}
}

func TestRecheckThatCannotList(t *testing.T) {
	for want, breaks := range map[string]func(*listing){
		"/":  func(l *listing) { l.err = errs.Unavailable },
		"/a": func(l *listing) { l.files[0].Err = errs.Busy },
	} {
		c := newChanging("/a")
		c.after("/a", func() { breaks(&c.src) })
		if p, _ := c.run(t, Job{}, maxVersions); p.State != Failed || p.Files.Failed != 1 || !slices.Equal(c.failed, []string{want}) {
			t.Errorf("%+v; failed %v, want %s", p, c.failed, want)
		}
	}
}

func TestRecheckOfVersionsThatAreNotRemembered(t *testing.T) {
	// Beyond the bound, and loaded before it was replaced.
	c := newChanging("/a", "/b")
	c.after("/b", func() { c.replace("/b") })
	if _, re := c.run(t, Job{}, 1); !re.Missed() {
		t.Error("a file beyond the bound was replaced unnoticed")
	}
	// Beyond the bound, and replaced before it was loaded.
	c = newChanging("/a", "/b")
	c.after("/a", func() { c.replace("/b") })
	if p, _ := c.run(t, Job{}, 1); p.State != Failed || !slices.Equal(c.failed, []string{"/b"}) {
		t.Errorf("%+v; failed %v", p, c.failed)
	}
	// Counted by another leader.
	for _, before := range []Sums{{Listed: 1, Gone: 1}, {Listed: 1, Loaded: 1}} {
		c = newChanging("/a", "/b")
		if before.Loaded > 0 {
			c.replace("/a")
		}
		if _, re := c.run(t, Job{Cursor: Cursor{After: "/a"}, Files: before}, maxVersions); !re.Missed() {
			t.Errorf("after %+v nothing is missed", before)
		}
	}
}
