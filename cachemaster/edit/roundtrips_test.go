package edit

import (
	"context"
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

// objectStore takes every rename and unlink, and changes nothing.
type objectStore struct {
	ufs.Store
	ufs.Writer       // nil: its other methods are not called
	ufs.BatchRemover // likewise
}

func (objectStore) Rename(_ context.Context, from ufs.Info, _ ufs.Draft, _ string) (ufs.Info, error) {
	return from, nil
}

func (objectStore) Unlink(context.Context, ufs.Info, bool) error { return nil }

func memoryRig(t *testing.T, s *memufs.Store) *rig {
	t.Helper()
	st := &fsm.State{Index: 1, Mounts: []fsm.Mount{{
		ID: 1, Changed: 1, Path: "/", URI: "mem://s", Freshness: fsm.FreshTTL, TTLMillis: 60_000,
		Options: map[string]string{ufs.OptionWrite: ufs.WriteThrough},
	}}}
	open := func(context.Context, ufs.Config) (ufs.Store, error) { return objectStore{Store: s}, nil }
	stores := namespace.NewStores(ufs.Registry{"mem": open}, nil, nil, slog.New(slog.DiscardHandler))
	ns := namespace.New(namespace.DefaultConfig(), time.Now, func() *fsm.State { return st }, stores)
	t.Cleanup(func() { ns.Close(); stores.Close() })
	return &rig{t: t, Editor: New(ns, stores, time.Now, func(_, _ []string) {})}
}

func TestRenameLooksUpBothNamesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, hold := memufs.New(map[string]string{"a": "1"}), make(chan struct{})
		r := memoryRig(t, s)
		s.WaitFor(hold)
		done := make(chan error)
		go func() { done <- r.do(Request{Op: Rename, Path: "/a", To: "/b"}) }()
		synctest.Wait()
		if heads, _ := s.Requests(); heads != 2 {
			t.Errorf("%d lookups are under way, want 2", heads)
		}
		close(hold)
		r.want(<-done, nil)
	})
}

func TestCostOfRemovingWrittenFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := memufs.New(nil)
		r := memoryRig(t, s)
		var paths []string
		for i := range 100 {
			paths = append(paths, fmt.Sprint("/d/", i))
			s.Set(paths[i][1:], "x")
		}
		for _, err := range r.ns.Children(t.Context(), "/d", nil) {
			r.want(err, nil)
		}
		s.Requests()
		r.Committed(paths)
		for _, p := range paths {
			r.shows(p) // as the kernel does first
			r.want(r.do(Request{Op: Remove, Path: p, Cached: true}), nil)
			synctest.Wait()
		}
		if heads, pages := s.Requests(); heads != 4 || pages != 1 {
			t.Errorf("%d lookups and %d listings, want 4 and 1", heads, pages)
		}
	})
}
