package fuse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"millrace/client"
	"millrace/internal/errs"
)

// noticing is a fake whose answers last for an hour, unless the test tells of changes.
type noticing struct {
	*fakeClient

	tell     func(client.Notice)
	answered atomic.Pointer[func()] // called once, before an answer of Stat arrives
}

func (c *noticing) OnNotice(f func(client.Notice)) func() {
	c.tell = f
	return func() {}
}

func (c *noticing) Stat(ctx context.Context, p string, o client.StatOptions) (*client.Entry, error) {
	e, err := c.fakeClient.Stat(ctx, p, o)
	if f := c.answered.Swap(nil); f != nil {
		(*f)()
	}
	return e, err
}

func (c *noticing) wantCurrent(t *testing.T, m *mounted, paths ...string) {
	t.Helper()
	for _, p := range paths {
		want := c.BytesOf(p)
		if info, err := os.Stat(m.dir + p); err != nil || info.Size() != int64(len(want)) {
			t.Errorf("stat %s: %v, %v; want %d bytes", p, info, err, len(want))
		}
		if got, err := os.ReadFile(m.dir + p); err != nil || !bytes.Equal(got, want) {
			t.Errorf("read %s: %d bytes that are not the current ones, %v", p, len(got), err)
		}
	}
}

func (m *mounted) wantMissing(t *testing.T, paths ...string) {
	t.Helper()
	for _, p := range paths {
		if _, err := os.Stat(m.dir + p); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s is not missing: %v", p, err)
		}
	}
}

func (m *mounted) wantNames(t *testing.T, dir string, want ...string) {
	t.Helper()
	entries, err := os.ReadDir(m.dir + dir)
	if err != nil || !slices.EqualFunc(entries, want, func(e fs.DirEntry, name string) bool { return e.Name() == name }) {
		t.Errorf("%s has %v, want %q: %v", dir, entries, want, err)
	}
}

func (m *mounted) holdOpen(t *testing.T, p string) *os.File {
	t.Helper()
	f, err := os.Open(m.dir + p)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

func TestNoticesReachTheKernel(t *testing.T) {
	for kind, notice := range map[string]client.Notice{
		"tree":  {Trees: []string{"/"}},
		"paths": {Paths: []string{"/d/idle", "/d/open", "/d/gone", "/d/new/f", "/e/last", "/e", "/turns", "/turns/f"}},
	} {
		for _, noOpen := range []bool{false, true} {
			t.Run(fmt.Sprint(kind, ",no_open=", noOpen), func(t *testing.T) {
				c := &noticing{fakeClient: newFake(time.Hour)}
				files := []string{"/d/idle", "/d/open", "/d/gone", "/d/same", "/e/last", "/turns"}
				for _, p := range files {
					c.Put(p, 5000, "1")
				}
				m := start(t, c, "", func(cfg *Config) { cfg.NoOpen = noOpen })
				m.wantNames(t, "/d", "gone", "idle", "open", "same")
				m.wantMissing(t, "/d/new/f")
				c.wantCurrent(t, m, files...)
				m.holdOpen(t, "/d/open")
				untouched := []*os.File{m.holdOpen(t, "/d")}
				if !noOpen {
					untouched = append(untouched, m.holdOpen(t, "/d/same"))
				}

				for _, p := range []string{"/d/gone", "/e/last", "/e", "/turns"} {
					c.Remove(p)
				}
				c.Put("/d/idle", 5000, "2")
				for _, p := range []string{"/d/open", "/d/new/f", "/turns/f"} {
					c.Put(p, 3000, "2")
				}
				c.tell(notice)

				m.wantMissing(t, "/d/gone", "/e")
				if info, err := os.Stat(m.dir + "/turns"); err != nil || !info.IsDir() {
					t.Errorf("a file that became a directory: %v, %v", info, err)
				}
				c.wantCurrent(t, m, "/d/idle", "/d/open", "/d/new/f", "/d/same", "/turns/f")
				m.wantNames(t, "/d", "idle", "new", "open", "same")
				for _, f := range untouched {
					if name, err := os.Readlink(fmt.Sprint("/proc/self/fd/", f.Fd())); name != f.Name() {
						t.Errorf("%s has lost its name: %q, %v", f.Name(), name, err)
					}
				}
				c.Put("/e/back", 10, "1")
				c.tell(client.Notice{Paths: []string{"/e/back"}})
				c.wantCurrent(t, m, "/e/back")
			})
		}
	}
}

func TestNoticeOvertakesAnAnswer(t *testing.T) {
	for _, p := range []string{"/there", "/missing"} {
		c := &noticing{fakeClient: newFake(time.Hour)}
		c.Put("/there", 10, "1")
		m := start(t, c, "")
		change := func() {
			c.Put(p, 20, "2")
			c.tell(client.Notice{Paths: []string{p}})
		}
		c.answered.Store(&change)
		_, _ = os.Stat(m.dir + p) // it began before the change, and may see either
		c.wantCurrent(t, m, p)
	}
}

// growing is a fake whose lists may lack names as soon as they are given.
type growing struct{ *fakeClient }

func (c growing) List(ctx context.Context, p string, o client.ListOptions) iter.Seq2[*client.Entry, error] {
	return func(yield func(*client.Entry, error) bool) {
		for e, err := range c.fakeClient.List(ctx, p, o) {
			if err == nil {
				e.CompleteUntil = time.Now()
			}
			if !yield(e, err) {
				return
			}
		}
	}
}

func TestListingEndsBeforeItsEntries(t *testing.T) {
	c := growing{newFake(time.Hour)}
	c.Put("/d/a", 1, "1")
	m := start(t, c, "")
	m.wantNames(t, "/d", "a")
	c.Put("/d/b", 1, "1")
	m.wantNames(t, "/d", "a", "b")
	c.Fail(errs.Unavailable)
	m.wantNames(t, "/d", "a", "b")
}
