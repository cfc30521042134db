package namecache

import (
	"context"
	"iter"
	"testing"
	"time"

	"millrace/block"
	"millrace/client"
	"millrace/internal/errs"
)

// masters answer with the version tag, or not at all if that is empty.
type masters struct {
	Source

	tag string
}

func answered(p, tag string) *client.Entry {
	e := entry(p, tag, time.Now().Add(time.Hour))
	e.Asked, e.Ticket = time.Now(), &block.Ticket{FileID: e.FileID}
	return e
}

func (m *masters) Stat(_ context.Context, p string, _ client.StatOptions) (*client.Entry, error) {
	if m.tag == "" {
		return nil, errs.Unavailable
	}
	return answered(p, m.tag), nil
}

func wantTag(t *testing.T, c *Cache, p, tag string) {
	t.Helper()
	if e, _, err := c.Resolve(t.Context(), p); err != nil || e.Tag != tag {
		t.Errorf("%s is %+v, want version %q: %v", p, e, tag, err)
	}
}

func TestOwnChangeDoesNotHideALaterOne(t *testing.T) {
	c := New(1<<20, &masters{tag: "theirs"}, nil)
	own := answered("/f", "own")
	c.Invalidate([]string{"/f"}, nil)
	c.Learn(own)
	wantTag(t, c, "/f", "theirs")
}

func TestInvalidationEndsAnOutage(t *testing.T) {
	m := &masters{}
	c := New(1<<20, m, nil)
	c.Put(answered("/f", "old"), time.Now())
	expired := answered("/expired", "old")
	expired.ValidUntil = time.Now()
	c.Put(expired, time.Now().Add(-time.Minute))
	wantTag(t, c, "/expired", "old")
	m.tag = "new"
	c.Invalidate([]string{"/f"}, nil)
	wantTag(t, c, "/f", "new")
}

// List answers with one file of a write-back tree.
func (m *masters) List(_ context.Context, dir string, _ client.ListOptions) iter.Seq2[*client.Entry, error] {
	e := answered(dir+"/pending", "listed")
	e.WriteBack, e.Attr = true, &client.Attr{Inode: &client.Inode{Number: 7}}
	e.ValidUntil, e.CompleteUntil = time.Time{}, e.ValidUntil
	return func(yield func(*client.Entry, error) bool) { yield(e, nil) }
}

func TestTreeFilesAreKnownByNameAlone(t *testing.T) {
	c := New(1<<20, &masters{tag: "committed"}, nil)
	if _, err := c.List(t.Context(), "/d", false, func(*client.Entry, time.Time) bool { return true }); err != nil {
		t.Fatal(err)
	}
	if _, absent := c.Absent("/d/other", time.Now()); !absent {
		t.Error("the listing does not tell what is missing")
	}
	if a, _ := c.Peek("/d/pending"); !IsTreeFile(a.Entry) {
		t.Errorf("the cache has %+v", a.Entry)
	}
	wantTag(t, c, "/d/pending", "committed")
}

func TestOwnRemovalDoesNotHideALaterFile(t *testing.T) {
	c := New(1<<20, nil, nil)
	c.Put(&client.Entry{Path: "/d", Dir: true, ValidUntil: time.Now().Add(time.Hour)}, time.Now())
	began := time.Now()
	c.Invalidate([]string{"/d/again"}, nil)
	for p, want := range map[string]bool{"/d/gone": true, "/d/again": false, "/uncached/gone": false} {
		c.LearnAbsent(p, began)
		if _, _, _, absent, _ := c.Glance(p, began); absent != want {
			t.Errorf("%s counts as missing: %v", p, absent)
		}
	}
}

// prefetching masters answer nothing but a prefetch, with a part of the directory.
type prefetching struct{ masters }

func (*prefetching) List(_ context.Context, dir string, o client.ListOptions) iter.Seq2[*client.Entry, error] {
	e := answered(dir+"/some", "listed")
	e.CompleteUntil = e.Asked
	return func(yield func(*client.Entry, error) bool) {
		if o.Prefetch == 0 {
			yield(nil, errs.Unavailable)
		} else {
			yield(e, nil)
		}
	}
}

func TestIncompleteListingIsNoDirectory(t *testing.T) {
	c := New(1<<20, &prefetching{}, func(f func(context.Context)) { f(t.Context()) })
	for range 3 {
		c.CountMiss("/d", time.Now())
	}
	wantTag(t, c, "/d/some", "listed")
	if _, absent := c.Absent("/d/other", time.Now()); absent {
		t.Error("it tells what is missing")
	}
	if _, err := c.List(t.Context(), "/d", false, func(*client.Entry, time.Time) bool { return true }); err == nil {
		t.Error("it is served while the masters are away")
	}
}
