package mounttable

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"millrace/api"
)

// take gives the table further versions, one for each list of mounts.
func take(t *testing.T, table *Table, versions ...[]*api.UFSMount) {
	t.Helper()
	for _, mounts := range versions {
		if err := table.Apply(&api.Mounts{Version: table.Version() + 1, Mounts: mounts}); err != nil {
			t.Fatal(err)
		}
	}
}

// TestRemovedMountIsDroppedAfterACrash lets the worker die between keeping the
// table and dropping the pages of what it took away.
func TestRemovedMountIsDroppedAfterACrash(t *testing.T) {
	dir, s := t.TempDir(), newFakeStore()
	one, two := &api.UFSMount{Id: 1, Uri: "fake://a"}, &api.UFSMount{Id: 2, Uri: "fake://b"}
	first := newTestTable(t, dir, s, nil)
	first.removed.pages = &fakePages{err: errors.New("the crash")}
	take(t, first, []*api.UFSMount{one, two}, []*api.UFSMount{two})
	closeAndWait(first)

	dropped := make(chan uint64, 10)
	second := newTestTable(t, dir, s, dropped)
	second.Resume()
	if id := <-dropped; id != 1 {
		t.Errorf("mount %d was dropped", id)
	}
	closeAndWait(second)
	third := newTestTable(t, dir, s, dropped)
	third.Resume()
	closeAndWait(third)
	if len(dropped) != 0 || len(third.removed.list()) != 0 {
		t.Errorf("dropped again; to be dropped: %v", third.removed.list())
	}
	// The same between noting the removal and keeping the table: the mount is
	// still there.
	if err := third.removed.add([]uint64{2}); err != nil {
		t.Fatal(err)
	}
	fourth := newTestTable(t, dir, s, dropped)
	fourth.Resume()
	closeAndWait(fourth)
	if len(dropped) != 0 {
		t.Error("a mount of the table was dropped")
	}
}

// TestRemovedMountKeepsItsPages for some time, also over a restart, and for good if
// it is bound again.
func TestRemovedMountKeepsItsPages(t *testing.T) {
	dir, s := t.TempDir(), newFakeStore()
	one, two := &api.UFSMount{Id: 1, Uri: "fake://a"}, &api.UFSMount{Id: 2, Uri: "fake://b"}
	synctest.Test(t, func(t *testing.T) {
		pages := &fakePages{dropped: make(chan uint64, 10), yielded: make(chan uint64, 10), back: make(chan uint64, 10)}
		open := func() *Table {
			table := newTestTable(t, dir, s, nil)
			table.removed.pages, table.removed.keep = pages, time.Hour
			table.Resume()
			return table
		}
		want := func(what string, yielded, back, dropped int) {
			t.Helper()
			synctest.Wait()
			if y, b, d := len(pages.yielded), len(pages.back), len(pages.dropped); y != yielded || b != back || d != dropped {
				t.Errorf("%s: %d mounts gave way, %d came back, %d were dropped; want %d, %d and %d", what, y, b, d, yielded, back, dropped)
			}
		}
		table := open()
		take(t, table, []*api.UFSMount{one, two}, []*api.UFSMount{two})
		want("removed", 1, 0, 0)
		time.Sleep(59 * time.Minute)
		take(t, table, []*api.UFSMount{one, two})
		want("bound again", 1, 1, 0)
		time.Sleep(2 * time.Hour)
		want("bound for long", 1, 1, 0)
		if list := table.removed.list(); len(list) != 0 {
			t.Errorf("removed are %v", list)
		}

		take(t, table, []*api.UFSMount{two})
		closeAndWait(table)
		want("stopped", 2, 1, 0)
		// The file's time is the real one, and not that of this test.
		now := time.Now()
		if err := os.Chtimes(filepath.Join(dir, removedFile), now, now); err != nil {
			t.Fatal(err)
		}
		time.Sleep(30 * time.Minute)
		table = open()
		want("started again", 3, 1, 0)
		time.Sleep(31 * time.Minute)
		want("an hour after the removal", 3, 1, 1)
		closeAndWait(table)
	})
}
