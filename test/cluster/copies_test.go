package cluster

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testmode"
	"millrace/internal/wait"
	"millrace/test/harness"
)

// TestCopiesComeBack: a worker loses its disk under writers, and in the end serves all files alone.
func TestCopiesComeBack(t *testing.T) {
	t.Parallel()
	startReplicated(t, 1, 3, nil).loseAndRegain(t)
}

func TestCopiesWithSecurity(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 1, 3, func(cfg *Config) { cfg.Secure = true })
	r.run(t, "access", "grant", harness.MountName, "write", "/scratch")
	r.loseAndRegain(t)
}

func (r *replicated) loseAndRegain(t *testing.T) {
	t.Helper()
	lost := r.Workers()[2]
	dir := r.dirOf(t, lost)
	r.put(t, r.on(t, 2), "/scratch/own", ownSegment)
	c := startCheckpointers(t, r.mountOn(t, 0).MountPoint+"/scratch/d")
	c.advance(t)
	lost.Kill()
	c.advance(t)
	must.OK(t, errors.Join(c.stop(), os.RemoveAll(dir)))
	launch(t, lost)
	r.adopt(t, c)
	r.awaitCopies(t, 3)
	r.checkReplicas(t)
	for _, p := range r.Workers()[:2] {
		must.OK(t, p.Terminate(waitTimeout))
	}
	r.verify(t)
}

func TestCopiesAreRaisedAndLowered(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 1, 3, nil, "copies=1")
	r.fill(t, "first")
	r.awaitCopies(t, 1)
	mount := r.mountOn(t, 0)
	for i, copies := range []int{3, 2, 1, 2} {
		c := startCheckpointers(t, fmt.Sprint(mount.MountPoint, "/scratch/", i))
		c.advance(t)
		r.run(t, "ufs", "set", "/scratch", fmt.Sprint("copies=", copies))
		c.advance(t)
		must.OK(t, c.stop())
		r.adopt(t, c)
		r.awaitCopies(t, copies)
		if got := r.statCopies(t, fmt.Sprint("/scratch/first/0-", ownSegment)); got.Wanted != copies || got.Usable != copies {
			t.Errorf("stat shows %+v, want %d copies", got, copies)
		}
		r.verifyWithout(t, r.Workers()[:copies-1]...)
	}
	for _, wrong := range []string{"copies=0", "copies=4", "copies=two"} {
		r.refuses(t, "copies", "ufs", "set", "/scratch", wrong)
	}
}

func TestCopiesLeaveADrainedWorker(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	for _, copies := range []int{1, 3} {
		t.Run(fmt.Sprint(copies), func(t *testing.T) {
			t.Parallel()
			r := startReplicated(t, 1, copies+1, nil, fmt.Sprint("copies=", copies))
			drained := r.Workers()[0]
			r.fill(t, "before")
			c := startCheckpointers(t, r.mountOn(t, 0).MountPoint+"/scratch/d")
			c.advance(t)
			r.run(t, "workers", "drain", r.id(t, drained))
			c.advance(t)
			must.OK(t, c.stop())
			r.adopt(t, c)
			r.run(t, "workers", "drain", "--wait", waitTimeout.String(), r.id(t, drained))
			r.fill(t, "after") // also on its host
			r.awaitCopies(t, copies)
			if left := r.replicasOn(t, drained); len(left) > 0 {
				t.Errorf("the drained worker has %v", left)
			}
			must.OK(t, drained.Terminate(waitTimeout))
			r.run(t, "workers", "forget", r.id(t, drained))
			r.verifyWithout(t, r.Workers()[1:copies]...)
		})
	}
}

func TestCopiesWaitForACleanRestart(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 1, 4, nil)
	r.fill(t, "d")
	r.awaitCopies(t, 3)
	before, copied := r.replicasOn(t, r.Workers()...), r.metric(t, "repaired_bytes_total")
	must.OK(t, r.Workers()[0].Terminate(waitTimeout))
	r.verify(t)
	must.OK(t, wait.For(t.Context(), 15*time.Second)) // a silent one is replaced after 10 s
	launch(t, r.Workers()[0])
	r.awaitCopies(t, 3)
	if after, more := r.replicasOn(t, r.Workers()...), r.metric(t, "repaired_bytes_total")-copied; !slices.Equal(before, after) || more > 0 {
		t.Errorf("%.0f bytes were copied; the replicas were\n%v\nand are\n%v", more, before, after)
	}
	r.verifyWithout(t, r.Workers()[1:3]...)
}

func TestCopiesCountFailureDomains(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := prepareNative(t, 1, 4, impatient).replicated()
	place := func(p *Process, domain string) {
		r.domains[p] = domain
		p.Setenv("MILLRACE_WORKER_FAILURE_DOMAIN=" + domain)
	}
	for i, p := range r.Workers() {
		place(p, fmt.Sprint("rack-", i/2))
	}
	r.begin(t)
	if listed := r.run(t, "ufs", "ls"); !strings.Contains(listed, "copies=2") {
		t.Errorf("two failure domains do not give copies=2:\n%s", listed)
	}
	r.fill(t, "two")
	r.awaitCopies(t, 2)
	r.run(t, "ufs", "set", "/scratch", "copies=3")
	r.fill(t, "three")
	r.awaitDisks(t, 2)
	if got := r.statCopies(t, fmt.Sprint("/scratch/three/0-", ownSegment)); got.Wanted != 3 || got.Usable != 2 {
		t.Errorf("stat shows %+v, want 2 copies of 3", got)
	}
	eventually(t, "all bytes lack a copy", func() bool { return r.metric(t, "degraded_bytes") == r.metric(t, "live_bytes") })

	for _, p := range r.Workers()[2:] {
		p.Kill()
	}
	r.verify(t)
	err := writeWhole(bounded(t), r.on(t, 0), "/scratch/refused", content("refused", onePut))
	wantFailure(t, err, client.ErrUnavailable, "second failure domain")
	r.awaitDisks(t, 1)

	added, err := r.AddWorker()
	must.OK(t, err)
	place(added, "rack-2")
	for _, p := range r.Workers()[2:] {
		launch(t, p)
	}
	r.awaitCopies(t, 3)
	r.verifyWithout(t, r.Workers()[:4]...)
}
