package cluster

import (
	"fmt"
	"strings"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/test/harness"
)

// await follows a load job to its end, and returns it with the names that
// failed. while is called at each state before that.
func await(t *testing.T, cl *client.Client, id string, while func(client.Job)) (job client.Job, failed []string) {
	t.Helper()
	for j, err := range cl.WatchJob(bounded(t), id) {
		must.OK(t, err)
		if job = j; !j.Final() && while != nil {
			while(j)
		}
	}
	names := cl.JobFailures(id)
	for {
		more, err := names.Next(t.Context())
		must.OK(t, err)
		if len(more) == 0 {
			return job, failed
		}
		for _, f := range more {
			failed = append(failed, f.Path)
		}
	}
}

// cached returns how many bytes are cached in all.
func cached(t *testing.T, cl *client.Client) int64 {
	t.Helper()
	u, err := cl.Usage(t.Context(), "/")
	must.OK(t, err)
	return u.CachedBytes
}

// TestLoadJobThatDoesNotFit loads more than two workers have room for: what a
// job says to be cached is, the rest is named, and a second job neither evicts
// nor fetches anything.
func TestLoadJobThatDoesNotFit(t *testing.T) {
	t.Parallel()
	c := start(t, 1, 2, func(cfg *Config) { cfg.Cache = "24MiB" })
	const files, size = 20, 4 << 20
	c.source(t, files, size)
	cl, err := c.Client(t.Context(), nil)
	must.OK(t, err)
	defer cl.Close()
	var before int64
	for round := range 2 {
		id, err := cl.SubmitLoad(t.Context(), []string{"/"})
		must.OK(t, err)
		job, failed := await(t, cl, id, nil)
		has := cached(t, cl)
		if job.State != client.JobFailed || job.Files.Failed == 0 || int(job.Files.Failed) != len(failed) {
			t.Errorf("job %+v failed for %v", job, failed)
		}
		if have := job.Bytes.Loaded + job.Bytes.AlreadyCached; have != has || have < 32<<20 {
			t.Errorf("the job says that %d bytes are cached, the workers have %d", have, has)
		}
		if want := "of 80 MiB: the cache has space for 48 MiB"; !strings.Contains(job.Error, want) {
			t.Errorf("error %q does not say %q", job.Error, want)
		}
		if round > 0 && (job.Files.Loaded != 0 || has != before) {
			t.Errorf("the second job loaded %d files, and there are %d bytes after %d", job.Files.Loaded, has, before)
		}
		before = has
	}
}

// TestLoadJobAndRestart kills a worker in the middle of a job, and starts it
// again: the job ends well, with all that it says in the cache.
func TestLoadJobAndRestart(t *testing.T) {
	t.Parallel()
	c := start(t, 1, 2, nil)
	const files, size = 60, 256 << 10
	c.source(t, files, size, "max_bandwidth=2MiB")
	cl, err := c.Client(t.Context(), nil)
	must.OK(t, err)
	defer cl.Close()
	id, err := cl.SubmitLoad(t.Context(), []string{"/"})
	must.OK(t, err)
	killed := false
	job, failed := await(t, cl, id, func(j client.Job) {
		if killed || j.Files.Loaded < files/4 {
			return
		}
		killed = true
		w := c.Workers()[0]
		w.Kill()
		must.OK(t, w.Start())
	})
	if !killed {
		t.Fatal("the job ended before the worker could be killed")
	}
	if job.State != client.JobSucceeded || job.Files.Listed != files || len(failed) > 0 {
		t.Errorf("job %+v failed for %v", job, failed)
	}
	must.OK(t, harness.Until(bounded(t), func() error { // the worker may be heard of only now
		if has := cached(t, cl); has != files*size {
			return fmt.Errorf("%d bytes of %d are cached", has, files*size)
		}
		return nil
	}))
}

// TestLoadReplicas: each file is on two of three workers, on the medium that was asked for.
func TestLoadReplicas(t *testing.T) {
	t.Parallel()
	c := start(t, 1, 3, func(cfg *Config) { cfg.Memory = "32MiB" })
	const files, size = 12, 256 << 10
	c.source(t, files, size)
	cl, err := c.Client(t.Context(), nil)
	must.OK(t, err)
	defer cl.Close()
	c.run(t, "load", "/", "--replicas", "2", "--medium", "memory", "--verify")
	must.OK(t, harness.Until(bounded(t), func() error {
		s, err := cl.Status(t.Context())
		must.OK(t, err)
		var memory int64
		for _, w := range s.Workers {
			memory += w.Tiers[0].UsedBytes
		}
		u, err := cl.Usage(t.Context(), "/")
		must.OK(t, err)
		if u.CachedBytes != files*size || u.CopyBytes != files*size || memory < 2*files*size { // its index takes room, too
			return fmt.Errorf("%d bytes are cached, %d are copies and %d used of the memory, want %d twice", u.CachedBytes, u.CopyBytes, memory, files*size)
		}
		return nil
	}))
}
