package edit

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/memufs"
	"millrace/cachemaster/namespace"
	"millrace/ufs"
)

// TestCostOfNewFiles counts what the questions around each new file cost the under-store.
// No time passes unless the test says so.
func TestCostOfNewFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := memufs.New(map[string]string{"other": "1"})
		st := &fsm.State{Index: 1, Mounts: []fsm.Mount{{
			ID: 1, Changed: 1, Path: "/", URI: "mem://s", Freshness: fsm.FreshTTL, TTLMillis: 60_000,
			Options: map[string]string{ufs.OptionWrite: ufs.WriteThrough},
		}}}
		stores := namespace.NewStores(memufs.Registry(map[string]*memufs.Store{"s": s}), nil, nil, slog.New(slog.DiscardHandler))
		ns := namespace.New(namespace.DefaultConfig(), time.Now, func() *fsm.State { return st }, stores)
		defer stores.Close()
		defer ns.Close()
		r := &rig{t: t, Editor: New(ns, stores, time.Now, func(_, _ []string) {})}

		files := 0
		name := func(i int) string { return fmt.Sprint("/a/b/", i) }
		create := func(i int) {
			r.shows("!" + name(i))
			r.want(r.reserve(name(i), ""), nil)
			s.Set(name(i)[1:], "x")
			r.Committed([]string{name(i)})
			r.shows("/a", "/a/b")
		}
		costs := func(what string, n, mostHeads, mostPages int, do func(int)) {
			for range n {
				do(files)
				files++
			}
			synctest.Wait()
			heads, pages := s.Requests()
			t.Logf("%s: %d looks and %d pages for %d files", what, heads, pages, n)
			if heads > mostHeads || pages > mostPages {
				t.Errorf("want at most %d and %d", mostHeads, mostPages)
			}
		}
		for i := range 4 { // several writers ask before the directory is there
			r.want(r.reserve(name(i), ""), nil)
		}
		costs("a directory that comes with its first file", 12_000, 15, 15, create)
		<-time.After(61 * time.Second)
		costs("after the ttl", 1000, 40, 60, create)
		costs("with a look at each written file", 500, 500, 0, func(i int) { create(i); r.shows(name(i)) })
		files = 0
		costs("read afterwards", 13_500, 33, 14, func(i int) { r.shows(name(i)) })
	})
}
