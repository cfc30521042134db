package cachemaster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/size"
)

// loading starts a master over s with workers whom no move of the clock
// makes lost.
func loading(t *testing.T, dir string, s *memufs.Store, workers ...*fakeWorker) *cluster {
	t.Helper()
	cfg := testConfig()
	cfg.SuspectAfter, cfg.LostAfter = size.Duration(1000*time.Hour), size.Duration(2000*time.Hour)
	c := start(t, dir, map[string]*memufs.Store{"s": s}, cfg)
	c.mount(t, "/", "mem://s", nil)
	for _, w := range workers {
		c.join(t, w)
	}
	return c
}

func (c *cluster) load(t *testing.T, r *api.StartLoadRequest, globs ...string) string {
	t.Helper()
	r.Globs = convert.Paths[[]byte](globs)
	reply, err := c.jobs.StartLoad(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	return reply.GetId()
}

// TestNamesOutliveTheMaster, without a feature that would keep the first release from
// coming back.
func TestNamesOutliveTheMaster(t *testing.T) {
	t.Parallel()
	dir, s, w := t.TempDir(), memufs.New(tree(1, 2, 3)), newFakeWorker(t, "w1")
	w.fail["d/f001"], w.once = errs.Permission, true
	c := loading(t, dir, s, w)
	id := c.submit(t, "/d")
	c.await(t, id)
	c.stop()
	c = loading(t, dir, s, w)
	if d := cmp.Diff([]string{"/d/f001: it was told to fail"}, c.failed(t, id)); d != "" {
		t.Error(d)
	}
	retry, err := c.jobs.RetryJob(t.Context(), &api.RetryJobRequest{Id: id})
	if err != nil {
		t.Fatal(err)
	}
	wantJob(t, c.await(t, retry.GetId()), api.JobState_JOB_STATE_SUCCEEDED, &api.JobSums{Listed: 1, Loaded: 1}, &api.JobSums{Listed: 2, Loaded: 2})
}

func TestCanceledJobKeepsItsNames(t *testing.T) {
	t.Parallel()
	c := loading(t, t.TempDir(), memufs.New(tree(1))) // without a worker it waits
	id := c.submit(t, "/gone", "/d")
	must.Eventually(t, "a failure is named", func() bool { return len(c.failed(t, id)) == 1 })
	if _, err := c.jobs.CancelJob(t.Context(), &api.CancelJobRequest{Id: id}); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff([]string{"/gone: not found"}, c.failed(t, id)); d != "" {
		t.Error(d)
	}
}

func TestLimitsChange(t *testing.T) {
	t.Parallel()
	hold, workers := make(chan struct{}), []*fakeWorker{newFakeWorker(t, "w1"), newFakeWorker(t, "w2")}
	workers[0].hold, workers[1].hold = hold, hold
	c := loading(t, t.TempDir(), memufs.New(tree(slices.Repeat([]int{1}, many)...)), workers...)
	id := c.load(t, &api.StartLoadRequest{Options: &api.LoadOptions{Concurrency: 1, Bandwidth: 1 << 20}}, "/d")
	have := func(items int, bandwidth int64) {
		must.Eventually(t, fmt.Sprintf("workers have %d items and a bandwidth of %d", items, bandwidth), func() bool {
			j, err := c.jobs.GetJob(t.Context(), &api.GetJobRequest{Id: id})
			n, sum := 0, int64(0)
			for _, w := range workers {
				w.mu.Lock()
				n, sum = n+w.given, sum+w.bandwidth
				w.mu.Unlock()
			}
			return err == nil && j.GetFiles().GetListed() == many && n == items && sum == bandwidth
		})
	}
	set := func(r *api.SetJobRequest) {
		if _, err := c.jobs.SetJob(t.Context(), r); err != nil {
			t.Fatal(err)
		}
	}
	have(1, 1<<20)
	set(&api.SetJobRequest{Id: id, Concurrency: new(int64(30))})
	have(30, 1<<20)
	set(&api.SetJobRequest{Id: id, Bandwidth: new(int64(0))})
	have(30, 0)
	close(hold)
	all := &api.JobSums{Listed: many, Loaded: many}
	wantJob(t, c.await(t, id), api.JobState_JOB_STATE_SUCCEEDED, all, all)
}

func TestSchedule(t *testing.T) {
	t.Parallel()
	dir, s, w := t.TempDir(), memufs.New(map[string]string{"d/a.pq": "1", "d/a.tmp": "1"}), newFakeWorker(t, "w1")
	c := loading(t, dir, s, w)
	id := c.load(t, &api.StartLoadRequest{Every: "@every 24h", OnChange: true}, "/d/**/*.pq")
	last := ""
	next := func(loaded, cached int64) {
		t.Helper()
		must.Eventually(t, "the next job starts", func() bool {
			c.m.jobs.StateChanged(&fsm.State{}, c.m.store.State()) // the clock may have been moved just before it began to wait
			return c.m.store.State().Schedules[id].LastJob != last
		})
		last = c.m.store.State().Schedules[id].LastJob
		sums := &api.JobSums{Listed: loaded + cached, Loaded: loaded, AlreadyCached: cached}
		wantJob(t, c.await(t, last), api.JobState_JOB_STATE_SUCCEEDED, sums, sums)
	}
	changed := func(paths ...string) {
		if err := c.m.jobs.LoadChanged(t.Context(), paths); err != nil {
			t.Fatal(err)
		}
	}
	next(1, 0)
	for _, p := range []string{"d/b.pq", "d/x/c.pq", "d/x/c.tmp", "e/f.pq", "d/untold.pq"} {
		s.Set(p, "2")
	}
	changed("/d/b.pq", "/d/x", "/e/f.pq", "/d/gone-again.pq")
	next(2, 0)

	c.stop()
	c = loading(t, dir, s, w)
	c.clock.advance(3 * 24 * time.Hour) // one job makes up for three
	next(1, 3)
	changed("/d/" + strings.Repeat("x", fsm.MaxChangedBytes))
	next(0, 4)
	for range 10 {
		changed("/d/b.pq")
		next(0, 1)
	}
	if _, err := c.jobs.RemoveSchedule(t.Context(), &api.RemoveScheduleRequest{Id: id}); err != nil {
		t.Fatal(err)
	}
	if st := c.m.store.State(); len(st.Jobs) != 10 || len(st.Schedules) != 0 {
		t.Errorf("%d jobs and %d schedules are left", len(st.Jobs), len(st.Schedules))
	}
}
