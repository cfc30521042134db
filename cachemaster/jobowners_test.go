package cachemaster

import (
	"testing"

	"millrace/api"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/memufs"
	"millrace/internal/access"
	"millrace/internal/must"
	"millrace/internal/security"
)

// loadAs submits a job past the guard, as a caller that it has let in.
func (c *cluster) loadAs(t *testing.T, who security.Identity, o *api.LoadOptions, p string) string {
	t.Helper()
	ctx := authz.WithCaller(t.Context(), &authz.Caller{Identity: who, Rights: access.All(who.Name)})
	reply, err := c.m.jobs.StartLoad(ctx, &api.StartLoadRequest{Paths: [][]byte{[]byte(p)}, Options: o})
	if err != nil {
		t.Fatal(err)
	}
	return reply.GetId()
}

func (c *cluster) job(t *testing.T, id string) *api.Job {
	t.Helper()
	j, err := c.jobs.GetJob(t.Context(), &api.GetJobRequest{Id: id})
	if err != nil {
		t.Fatal(err)
	}
	return j
}

func TestScheduleStopsWithItsGrant(t *testing.T) {
	t.Parallel()
	g, ctx := startSecured(t, security.Required), t.Context()
	ann := g.user("ann", access.Load, "/a")
	repeat := func(c *cluster) string { // such jobs need no worker
		return c.load(t, &api.StartLoadRequest{OnChange: true, Options: &api.LoadOptions{MetadataOnly: true}}, "/a")
	}
	anns := repeat(ann)
	owners := map[string]string{anns: "client/ann", repeat(g.cluster): "admin/root"}
	last := func(id string) string { return g.m.store.State().Schedules[id].LastJob }
	// change makes all schedules due. Ann's is to be stopped for this reason, if there is one.
	change := func(stopped string) {
		t.Helper()
		before := map[string]string{}
		for id := range owners {
			before[id] = g.await(t, last(id)).GetId()
		}
		g.ok(nil, g.m.jobs.LoadChanged(ctx, []string{"/a/f"}))
		g.m.jobs.StartDue(ctx, g.m.store.State())
		list, err := g.jobs.ListSchedules(ctx, &api.ListSchedulesRequest{})
		g.ok(list, err)
		for _, sc := range list.GetSchedules() {
			id, want := sc.GetId(), ""
			if id == anns {
				want = stopped
			}
			if started := sc.GetLastJob() != before[id]; sc.GetStopped() != want || started != (want == "") {
				t.Errorf("%v: started a job: %v; want it stopped for %q", sc, started, want)
			}
			if j := g.job(t, sc.GetLastJob()); sc.GetOwner() != owners[id] || j.GetOwner() != owners[id] {
				t.Errorf("%v with %v: want the owner %q", sc, j, owners[id])
			}
		}
	}
	const lost = "ann may no longer load /a"
	change("")
	g.grant(access.Everyone, access.Load, "/")
	g.grant("ann", 0, "/a")
	change("")
	g.grant(access.Everyone, access.Read, "/")
	change(lost)
	g.grant("ann", access.Load, "/a/f")
	change(lost)
	g.grant("ann", access.Load, "/a")
	change("")
	g.grant("ann", 0, "/a")
	g.ok(g.jobs.RemoveSchedule(ctx, &api.RemoveScheduleRequest{Id: anns}))

	g.grant("ann", access.Load, "/a")
	failed := g.await(t, g.submit(t, "/a/none"))
	retry, err := ann.jobs.RetryJob(ctx, &api.RetryJobRequest{Id: failed.GetId()})
	g.ok(retry, err)
	if owner := g.m.store.State().Jobs[retry.GetId()].Spec.Owner; owner != "client/ann" {
		t.Errorf("the record of her retry has the owner %q", owner)
	}
}

func TestLocalOwnerIsRecorded(t *testing.T) {
	t.Parallel()
	c := loading(t, t.TempDir(), memufs.New(tree(1)))
	id := c.loadAs(t, security.Identity{Name: "uid:1001"}, nil, "/d")
	if shown, stored := c.job(t, id).GetOwner(), c.m.store.State().Jobs[id].Spec.Owner; shown != "uid:1001" || string(stored) != shown {
		t.Errorf("the owner is %q, and %q in the record", shown, stored)
	}
}

func TestSlowJobsBlockNobody(t *testing.T) {
	t.Parallel()
	c := loading(t, t.TempDir(), memufs.New(tree(1))) // without a worker only jobs of metadata end
	ann, bob := security.Identity{Role: security.Client, Name: "ann"}, security.Identity{Role: security.Client, Name: "bob"}
	waitsFor := func(id, what string) {
		t.Helper()
		stream, err := c.jobs.WatchJob(t.Context(), &api.WatchJobRequest{Id: id})
		for j := (&api.Job{}); err == nil && j.GetWaiting() != what; {
			j, err = stream.Recv()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	c.m.jobs.WatchInterval = 0
	var slow []string
	for range testConfig().Jobs + 1 {
		slow = append(slow, c.loadAs(t, ann, &api.LoadOptions{Bandwidth: 1 << 20}, "/d"))
	}
	queued := slow[len(slow)-1]
	waitsFor(queued, "a job slot: 4 in use, 4 by client/ann")
	for _, id := range []string{
		c.loadAs(t, bob, &api.LoadOptions{MetadataOnly: true, Concurrency: 1}, "/d"),
		c.loadAs(t, ann, &api.LoadOptions{MetadataOnly: true}, "/d"),
	} {
		if j := c.await(t, id); j.GetState() != api.JobState_JOB_STATE_SUCCEEDED || j.GetWaiting() != "" {
			t.Errorf("%v", j)
		}
	}
	if _, err := c.jobs.CancelJob(t.Context(), &api.CancelJobRequest{Id: slow[0]}); err != nil {
		t.Fatal(err)
	}
	waitsFor(queued, "a worker: none is live")
	w := newFakeWorker(t, "w1")
	w.hold = make(chan struct{})
	c.join(t, w)
	must.Eventually(t, "it waits no more", func() bool { return c.job(t, queued).GetWaiting() == "" })
}
