package cachemaster

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/api"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/ufs"
)

// gapStore is a memufs.Store that cannot show some names.
type gapStore struct {
	*memufs.Store
	gaps map[string]error
}

func (s gapStore) List(ctx context.Context, dir string, o ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	if !o.Recursive {
		return s.Store.List(ctx, dir, o)
	}
	return func(yield func(ufs.Info, error) bool) {
		gaps := slices.DeleteFunc(slices.Sorted(maps.Keys(s.gaps)), func(p string) bool { return p <= o.After })
		for info, err := range s.Store.List(ctx, dir, o) {
			// A listing that breaks off has told of a gap behind its last file.
			for len(gaps) > 0 && (gaps[0] < info.Path || err != nil) {
				s.leaveOut(o, gaps[0])
				if gaps = gaps[1:]; err != nil {
					break
				}
			}
			if !yield(info, err) || err != nil {
				return
			}
		}
		for _, p := range gaps {
			s.leaveOut(o, p)
		}
	}
}

// leaveOut tells of a gap. One that is unavailable is closed the next time.
func (s gapStore) leaveOut(o ufs.ListOptions, p string) {
	err := s.gaps[p]
	if errors.Is(err, errs.Unavailable) {
		delete(s.gaps, p)
	}
	o.LeftOut(ufs.LeftOut{Path: p, Err: err})
}

// TestJobNamesAllThatFailed: a job loads all that it can, and names the rest:
// files that are refused, directories that may not be read, paths that are
// gone. Names that no tree of files can hold are told and fail nothing. A
// listing that breaks off in the middle tells nothing twice, and what is
// unavailable for a moment has not failed.
func TestJobNamesAllThatFailed(t *testing.T) {
	t.Parallel()
	s := gapStore{memufs.New(tree(10, 20, 30, 40, 50)), map[string]error{
		"d/f001a": errs.E(errs.Permission, "list", "d/f001a", nil),
		"d/f001b": errs.E(errs.Unsupported, "list", "d/f001b", errors.New("it is a device")),
		"d/f002a": errs.E(errs.Unavailable, "list", "d/f002a", nil),
		"d/y":     errs.E(errs.Unavailable, "list", "d/y", nil),
		"d/z":     errs.E(errs.Permission, "list", "d/z", nil),
	}}
	s.FailItem(2, errs.E(errs.Unavailable, "list", "d", errors.New("slow down")))
	deps := Deps{GRPC: listen(t), Raft: listen(t), DataDir: t.TempDir()}
	deps.UFS = ufs.Registry{"gap": func(context.Context, ufs.Config) (ufs.Store, error) { return s, nil }}
	c := startWith(t, deps, testConfig())
	must.Eventually(t, "the master leads", func() bool { return c.master.Ready() == nil })
	c.mount(t, "/", "gap://s", nil)
	w := newFakeWorker(t, "w1")
	w.fail["d/f000"], w.fail["d/f004"] = errs.Permission, errs.NoSpace
	c.join(t, w)

	id := c.submit(t, "/gone", "/d", "/none")
	j := c.await(t, id)
	wantJob(t, j, api.JobState_JOB_STATE_FAILED,
		&api.JobSums{Listed: 9, Loaded: 3, Failed: 6}, &api.JobSums{Listed: 150, Loaded: 90, Failed: 60})
	if j.GetLeftOut() != 1 {
		t.Errorf("%d names were left out", j.GetLeftOut())
	}
	want := []string{
		"/d/f000: it was told to fail", "/d/f001a: permission denied", "/d/f001b: it is a device",
		"/d/f004: no free space in the cache of worker w1", "/d/z: permission denied", "/gone: not found", "/none: not found",
	}
	names := c.failed(t, id)
	slices.Sort(names)
	if d := cmp.Diff(want, names); d != "" {
		t.Error(d)
	}

	delete(s.gaps, "d/f001a")
	delete(s.gaps, "d/z")
	w.mu.Lock()
	clear(w.fail)
	w.mu.Unlock()
	if j := c.await(t, c.submit(t, "/")); j.GetState() != api.JobState_JOB_STATE_SUCCEEDED || j.GetLeftOut() != 1 || j.GetError() != "" {
		t.Errorf("%v, %d left out: %s", j.GetState(), j.GetLeftOut(), j.GetError())
	}
}
