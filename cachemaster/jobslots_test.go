package cachemaster

import (
	"fmt"
	"strings"
	"testing"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/memufs"
	"millrace/internal/feature"
	"millrace/internal/security"
)

// slotJobs makes a job of each letter, which is its owner. A capital one is throttled.
func slotJobs(letters string) (jobs []slotJob) {
	for i, c := range strings.Split(letters, "") {
		owner := strings.ToLower(c)
		jobs = append(jobs, slotJob{id: fmt.Sprint(i, c), owner: fsm.Owner(owner), throttled: c != owner})
	}
	return jobs
}

func TestJobSlots(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ what, running, queued, start string }{
		{"one owner, the oldest first", "", "aaa", "0a 1a"},
		{"a free slot goes to the owner with the fewest", "a", "ab", "1b"},
		{"owners take turns", "", "aabb", "0a 2b"},
		{"each owner runs one job", "aa", "aBBcc", "1B 3c"},
		{"one job passes throttled ones", "AA", "Aaa", "1a"},
		{"throttling running jobs gains no further slots", "AAA", "a", ""},
		{"the bound of all", "abcdefg", "hi", "0h"},
	} {
		slots := newJobSlots(2)
		for _, j := range slotJobs(c.running) {
			slots.take(j)
		}
		start, waiting := slots.assign(slotJobs(c.queued))
		if strings.Join(start, " ") != c.start || len(start)+len(waiting) != len(c.queued) {
			t.Errorf("%s: %v start and %v wait, want %q to start", c.what, start, waiting, c.start)
		}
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
	c.m.jobs.watchEvery = 0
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
	waitsFor(queued, waitLiveWorker)
	w := newFakeWorker(t, "w1")
	w.build, w.hold = &api.Build{Features: feature.Names()}, make(chan struct{})
	c.join(t, w)
	eventually(t, "it waits no more", func() bool { return c.job(t, queued).GetWaiting() == "" })
}
