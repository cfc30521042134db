package cachemaster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/api"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
)

// keeping is an answer of a worker that has run for long and lost these files.
func keeping(lost ...*api.LostFile) func() *api.LoadLossesReply {
	return func() *api.LoadLossesReply {
		return &api.LoadLossesReply{AccountMs: time.Hour.Milliseconds(), Files: lost}
	}
}

// failed returns what the master names of a job, as path and reason.
func (c *cluster) failed(t *testing.T, id string) (names []string) {
	t.Helper()
	r := &api.JobFailuresRequest{Id: id}
	for {
		reply, err := c.jobs.JobFailures(t.Context(), r)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range reply.GetFailures() {
			names = append(names, string(f.GetPath())+": "+f.GetError())
		}
		r.List, r.After = reply.GetList(), r.GetAfter()+uint64(len(reply.GetFailures()))
		if !reply.GetMore() {
			return names
		}
	}
}

// TestJobThatDidNotStay: what was evicted since it was loaded has failed, unless
// another worker has it, and the job says how much there is room for.
func TestJobThatDidNotStay(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), map[string]*memufs.Store{"s": memufs.New(tree(10, 20, 30, 40))}, testConfig())
	mount := c.mount(t, "/m", "mem://s", nil)
	w := newFakeWorker(t, "w1")
	lost := func(name string, n int64) *api.LostFile {
		id := []byte(fmt.Sprintf("%016s", name))
		if f, err := c.m.ns.Stat(t.Context(), "/m/"+name, true); err == nil {
			id = c.m.ns.Ticket(&f).FileID[:]
		}
		return &api.LostFile{MountId: mount.GetId(), Path: []byte(name), Bytes: n, Length: n, FileId: id}
	}
	w.losses, w.empty = keeping(lost("d/f001", 20), lost("d/f003", 40)), true
	c.join(t, w)
	id := c.submit(t, "/m")
	j := c.await(t, id)
	wantJob(t, j, api.JobState_JOB_STATE_FAILED,
		&api.JobSums{Listed: 4, Loaded: 2, Failed: 2}, &api.JobSums{Listed: 100, Loaded: 40, Failed: 60})
	for _, want := range []string{"loaded 40 B of 100 B: the cache has space for ", "2 of 4 files failed; the first: /m/d/f001: "} {
		if !strings.Contains(j.GetError(), want) {
			t.Errorf("error %q does not say %q", j.GetError(), want)
		}
	}
	if names := c.failed(t, id); len(names) != 2 || !strings.HasPrefix(names[1], "/m/d/f003: it did not stay") {
		t.Errorf("failed: %q", names)
	}

	// Another job's files are no loss of this one.
	w.mu.Lock()
	w.losses = keeping(lost("d/f001", 20), lost("d/f0000", 40))
	w.mu.Unlock()
	wantJob(t, c.await(t, c.submit(t, "/m/d/f000")), api.JobState_JOB_STATE_SUCCEEDED,
		&api.JobSums{Listed: 1, AlreadyCached: 1}, &api.JobSums{Listed: 10, AlreadyCached: 10})

	// Each file has a byte somewhere, by what the worker says now.
	w.mu.Lock()
	w.losses, w.empty = keeping(lost("d/f001", 1)), false
	w.mu.Unlock()
	wantJob(t, c.await(t, c.submit(t, "/m/d")), api.JobState_JOB_STATE_SUCCEEDED,
		&api.JobSums{Listed: 4, AlreadyCached: 4}, &api.JobSums{Listed: 100, AlreadyCached: 100})
}

// TestJobGoesOverRestartedWorkers: a worker that was started after the job is
// asked for all files again. If none stays, nobody can say what is cached.
func TestJobGoesOverRestartedWorkers(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), map[string]*memufs.Store{"s": memufs.New(tree(10, 20, 30, 40))}, testConfig())
	c.mount(t, "/", "mem://s", nil)
	w := newFakeWorker(t, "w1")
	restarts := 1
	w.losses = func() *api.LoadLossesReply {
		if restarts == 0 {
			return keeping()()
		}
		restarts--
		delete(w.cached, "d/f002/0") // its disk had not kept it
		return &api.LoadLossesReply{AccountMs: -1}
	}
	c.join(t, w)
	wantJob(t, c.await(t, c.submit(t, "/d")), api.JobState_JOB_STATE_SUCCEEDED,
		&api.JobSums{Listed: 4, Loaded: 4}, &api.JobSums{Listed: 100, Loaded: 100})
	if n := w.loads["d/f002/0"]; n != 2 {
		t.Errorf("it was asked %d times for what it had lost", n)
	}

	w.mu.Lock()
	restarts = 1000
	w.mu.Unlock()
	if j := c.await(t, c.submit(t, "/d/f001")); j.GetState() != api.JobState_JOB_STATE_FAILED || !strings.Contains(j.GetError(), "started again or lost") {
		t.Errorf("%v: %s", j.GetState(), j.GetError())
	}
}

// TestJobFindsRoom: what had no room while the job might still come upon files in
// the cache is tried again when it has gone over all, once. What is loaded then
// was never told to have failed.
func TestJobFindsRoom(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), map[string]*memufs.Store{"s": memufs.New(tree(10, 20, 30, 40))}, testConfig())
	c.mount(t, "/", "mem://s", nil)
	w := newFakeWorker(t, "w1")
	w.fail["d/f001"], w.fail["d/f002"] = errs.NoSpace, errs.NoSpace
	asked := 0
	w.losses = func() *api.LoadLossesReply {
		asked++
		delete(w.fail, "d/f001")
		reply := keeping()()
		reply.MoreRoom = true
		return reply
	}
	c.join(t, w)
	id := c.submit(t, "/d")
	wantJob(t, c.await(t, id), api.JobState_JOB_STATE_FAILED,
		&api.JobSums{Listed: 4, Loaded: 3, Failed: 1}, &api.JobSums{Listed: 100, Loaded: 70, Failed: 30})
	if d := cmp.Diff([]string{"/d/f002: no free space in the cache of worker w1"}, c.failed(t, id)); d != "" || asked != 2 {
		t.Errorf("asked %d times, %s", asked, d)
	}
	if d := cmp.Diff([]string{"d", ""}, w.expected); d != "" {
		t.Errorf("expected: %s", d)
	}
}

// TestJobAfterALostWorker: what a worker had that is lost when the job ends is
// loaded by another one.
func TestJobAfterALostWorker(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), map[string]*memufs.Store{"s": memufs.New(tree(10, 20, 30, 40))}, testConfig())
	c.mount(t, "/", "mem://s", nil)
	lost, well := newFakeWorker(t, "w1"), newFakeWorker(t, "w2")
	lost.silent = true
	// It has loaded all, and is gone when it is asked for it.
	asked := make(chan struct{}, 100)
	lost.losses = func() *api.LoadLossesReply { asked <- struct{}{}; return nil }
	c.join(t, lost)
	id := c.submit(t, "/d")
	<-asked
	c.clock.advance(testConfig().LostAfter.Std() + time.Second)
	well.losses = keeping()
	c.join(t, well)
	wantJob(t, c.await(t, id), api.JobState_JOB_STATE_SUCCEEDED,
		&api.JobSums{Listed: 4, Loaded: 4}, &api.JobSums{Listed: 100, Loaded: 100})
	if len(well.loads) != 4 {
		t.Errorf("the other worker was asked for %v", well.loads)
	}
}

// TestWorkersHearWhichJobsGoOn: a task, and the question at the end, say which jobs
// go on and as of when.
func TestWorkersHearWhichJobsGoOn(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), map[string]*memufs.Store{"s": memufs.New(tree(10))}, testConfig())
	c.mount(t, "/", "mem://s", nil)
	w := newFakeWorker(t, "w1")
	w.losses = keeping()
	c.join(t, w)
	var last uint64
	for i, path := range []string{"/d", "/d/f000"} {
		id := c.submit(t, path)
		c.await(t, id)
		w.mu.Lock()
		lists := w.open[2*i:]
		w.mu.Unlock()
		if len(lists) != 2 {
			t.Fatalf("the worker was told %d times", len(lists))
		}
		for _, l := range lists {
			if !slices.Equal(l.jobs, []string{id}) || l.index <= last {
				t.Errorf("%v go on as of %d, after %d; want %s", l.jobs, l.index, last, id)
			}
		}
		last = lists[1].index
	}
}

// TestJobLoadsReplacedFiles: f000 is replaced after it was loaded, f001 before, and f002
// each time. That the old version of f000 did not stay is no loss.
func TestJobLoadsReplacedFiles(t *testing.T) {
	t.Parallel()
	s, w := memufs.New(tree(10, 20, 30)), newFakeWorker(t, "w1")
	c := loading(t, t.TempDir(), s)
	old, err := c.m.ns.Stat(t.Context(), "/d/f000", true)
	if err != nil {
		t.Fatal(err)
	}
	w.losses = keeping(&api.LostFile{MountId: old.Mount.ID, Path: []byte("d/f000"), Bytes: 10, Length: 10, FileId: c.m.ns.Ticket(&old).FileID[:]})
	w.fail["d/f001"], w.once, w.empty = errs.Stale, true, true
	w.loading = func(p string) {
		if n := w.loads[p+"/0"]; n == 1 || p == "d/f002" {
			s.Set(p, strings.Repeat("y", n))
		}
	}
	c.join(t, w)
	id := c.submit(t, "/d")
	wantJob(t, c.await(t, id), api.JobState_JOB_STATE_FAILED,
		&api.JobSums{Listed: 3, Loaded: 2, Failed: 1}, &api.JobSums{Listed: 5, Loaded: 2, Failed: 3})
	if names := c.failed(t, id); len(names) != 1 || !strings.HasPrefix(names[0], "/d/f002: it kept changing") {
		t.Errorf("failed: %q", names)
	}
}
