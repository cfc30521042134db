package namespace

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/ufs"
)

// noticingNamespace is a bareNamespace with freshness "never" whose state takes invalidations.
func noticingNamespace(t *testing.T, s ufs.Store) (n *Namespace, post func(fsm.PostNotice)) {
	t.Helper()
	bare := bareNamespace(t, DefaultConfig(), s, fsm.FreshNever)
	var state atomic.Pointer[fsm.State]
	state.Store(bare.state())
	n = New(bare.cfg, time.Now, state.Load, bare.stores)
	t.Cleanup(n.Close)
	return n, func(notice fsm.PostNotice) {
		st := *state.Load()
		st.Index++
		st.Notices.Log = append(st.Notices.Log, fsm.Notice{PostNotice: notice, Index: st.Index, Previous: st.Notices.Last()})
		state.Store(&st)
	}
}

func wantListed(t *testing.T, files iter.Seq2[File, error], want ...string) {
	t.Helper()
	var got []string
	for f, err := range files {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, f.Path)
	}
	if !slices.Equal(got, want) {
		t.Errorf("listed %q, want %q", got, want)
	}
}

func wantSize(t *testing.T, n *Namespace, p string, size int64) {
	t.Helper()
	if f, err := n.Stat(t.Context(), p, false); err != nil || f.Info.Size != size {
		t.Errorf("%s has %d bytes, want %d: %v", p, f.Info.Size, size, err)
	}
}

func TestNoticeOutdatesWhatItCovers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := memufs.New(map[string]string{"d/a": "1", "d/b": "1"})
		n, post := noticingNamespace(t, s)
		wantListed(t, n.Children(t.Context(), "/d", nil), "/d/a", "/d/b")
		s.Set("d/a", "22")
		s.Set("d/new/f", "1")
		post(fsm.PostNotice{Paths: []fsm.Path{"/d/a", "/d/new/f"}})
		wantSize(t, n, "/d/a", 2)
		wantSize(t, n, "/d/new", 0)
		s.Requests()
		wantSize(t, n, "/d/b", 1)
		wantSize(t, n, "/d", 0)
		if stats, lists := s.Requests(); stats+lists != 0 {
			t.Errorf("what no notice covers cost %d stats and %d lists", stats, lists)
		}
		wantListed(t, n.Children(t.Context(), "/d", nil), "/d/a", "/d/b", "/d/new")
		s.Set("d/b", "333")
		post(fsm.PostNotice{Trees: []fsm.Path{"/"}})
		wantSize(t, n, "/d/b", 3)
	})
}

// lateStore takes a second to deliver what it found.
type lateStore struct{ ufs.Store }

func (s lateStore) Stat(ctx context.Context, p string) (ufs.Info, error) {
	defer time.Sleep(time.Second)
	return s.Store.Stat(ctx, p)
}

func (s lateStore) List(ctx context.Context, dir string, o ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	return func(yield func(ufs.Info, error) bool) {
		s.Store.List(ctx, dir, o)(yield)
		time.Sleep(time.Second)
	}
}

func TestFillFromBeforeANoticeIsNeitherSharedNorUsed(t *testing.T) {
	t.Parallel()
	for _, later := range []time.Duration{0, 2 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			s := memufs.New(map[string]string{"f": "1", "d/a": "1"})
			n, post := noticingNamespace(t, lateStore{s})
			go wantSize(t, n, "/f", 1)
			go n.Children(t.Context(), "/d", nil)(func(File, error) bool { return true })
			synctest.Wait()
			s.Set("f", "22")
			s.Set("d/b", "1")
			post(fsm.PostNotice{Paths: []fsm.Path{"/f", "/d/b"}})
			time.Sleep(later)
			go wantSize(t, n, "/f", 2)
			wantListed(t, n.Children(t.Context(), "/d", nil), "/d/a", "/d/b")
			synctest.Wait()
		})
	}
}

func TestNeverListsAgainAfterMissingTTL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := memufs.New(map[string]string{"d/a": "1"})
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshNever)
		list := n.Children(t.Context(), "/d", nil)
		wantListed(t, list, "/d/a")
		s.Set("d/b", "1")
		time.Sleep(59 * time.Second)
		for f, err := range list {
			if err != nil || f.Path != "/d/a" || f.Complete != time.Second || f.Valid != time.Hour {
				t.Errorf("before its time: %+v", f)
			}
		}
		time.Sleep(time.Second)
		wantListed(t, list, "/d/a", "/d/b")

		s.Fail(errs.Unavailable)
		time.Sleep(time.Minute)
		wantListed(t, list, "/d/a", "/d/b")
		s.Fail(nil)
		s.Set("d/c", "1")
		time.Sleep(time.Minute)
		wantListed(t, n.Ordered(t.Context(), "/d", Part{}, nil), "/d/a", "/d/b", "/d/c")
	})
}

func TestEmptied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := bareNamespace(t, DefaultConfig(), memufs.New(map[string]string{"a/stays": "1"}), fsm.FreshNever)
		if got := n.Emptied(t.Context(), []string{"/a/b/c/1", "/a/b/c/2", "/a/3", "/4"}); !slices.Equal(got, []string{"/a/b/c", "/a/b"}) {
			t.Errorf("emptied: %q", got)
		}
		if _, err := n.Stat(t.Context(), "/a/b", false); !errors.Is(err, errs.NotFound) {
			t.Error(err)
		}
	})
}

func TestObjectPaths(t *testing.T) {
	t.Parallel()
	st := &fsm.State{Mounts: []fsm.Mount{
		{ID: 1, Path: "/", URI: "s3://b"}, {ID: 2, Path: "/m", URI: "s3://b/p/"}, {ID: 3, Path: "/o", URI: "s3://bb"},
	}}
	for key, want := range map[string][]string{
		"p/k": {"/p/k", "/m/k"}, "pp/k": {"/pp/k"}, "d/": {"/d"}, "d_$folder$": {"/d"},
		"o/hidden": nil, "a//b": nil, "../x": nil, "/": nil,
	} {
		if got, _ := ObjectPaths(st, "b", key); !slices.Equal(got, want) {
			t.Errorf("%s is at %q, want %q", key, got, want)
		}
	}
}
