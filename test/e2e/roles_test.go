package e2e_test

import (
	"errors"
	"maps"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/launch/process"
	"millrace/test/harness"
)

// cluster is a master, a worker and a mount, each a process of its own.
type cluster struct {
	cli

	all                   *harness.Cluster
	master, worker, mount *role
}

// role is one process of a cluster, whose errors fail the test.
type role struct {
	*harness.Process

	t *testing.T
}

// newCluster starts one, with the store bound at /.
func newCluster(t *testing.T, s *store, cacheSize string, env ...string) *cluster {
	t.Helper()
	testenv.Require(t, testenv.Fuse, testenv.Root)
	env = append(s.env(), env...)
	all, err := harness.New(harness.Config{Binary: binary, Dir: t.TempDir(), Masters: 1, Workers: 1, Cache: cacheSize, Env: env})
	must.OK(t, err)
	all.EndWith(t)
	c := &cluster{cli: cli{t, env, all.Addresses()[0]}, all: all, master: &role{all.Masters()[0], t}, worker: &role{all.Workers()[0], t}}
	must.OK(t, all.Start(bounded(t)))
	c.run(append([]string{"ufs", "add", "/", s.URI("")}, s.options...)...)
	c.run("status", "--wait", waitTimeout.String())
	c.mount = c.startMount()
	return c
}

// startMount starts another mount of the cluster.
func (c *cluster) startMount(flags ...string) *role {
	c.t.Helper()
	p, err := c.all.AddMount(flags...)
	must.OK(c.t, err)
	must.OK(c.t, p.Launch(bounded(c.t)))
	return &role{p, c.t}
}

func (c *cluster) point() string { return c.mount.MountPoint }

func (c *cluster) roles() []*role { return []*role{c.master, c.worker, c.mount} }

// start starts the process and does not wait for it.
func (r *role) start() {
	r.t.Helper()
	must.OK(r.t, r.Start())
}

// ready waits until the process says so.
func (r *role) ready() {
	r.t.Helper()
	must.OK(r.t, r.Ready(bounded(r.t)))
}

// stop ends the process by SIGTERM and requires that it ends cleanly.
func (r *role) stop() {
	r.t.Helper()
	must.OK(r.t, r.Terminate(waitTimeout))
}

// movePorts gives a worker other ports from its next start on.
func (r *role) movePorts() {
	r.t.Helper()
	for _, name := range []string{"grpc", "data", "http"} {
		address, err := harness.FreeAddress(r.t.Context(), "127.0.0.1:0")
		must.OK(r.t, err)
		r.Rebind(name, address)
	}
}

// metric returns the value of a series of the process; 0 if it has none.
func (r *role) metric(series string) int64 {
	r.t.Helper()
	n, err := r.Metric(r.t.Context(), series)
	if err != nil && !errors.Is(err, process.ErrNoMetric) {
		r.t.Fatal(err)
	}
	return int64(n)
}

// readAll reads every object through the mount and compares it.
func (c *cluster) readAll(s *store) {
	c.t.Helper()
	for key, size := range s.objects {
		if err := compareFile(filepath.Join(c.point(), key), key, size); err != nil {
			c.t.Error(err)
		}
	}
}

// background is readers that go on, with every byte checked, until they are
// stopped.
type background struct {
	t      *testing.T
	group  errgroup.Group
	quit   atomic.Bool
	rounds chan struct{} // gets a value after each round of reads
}

const (
	backgroundReaders, readsPerRound = 4, 3
	// spareRounds are read at full speed after more has returned, to meet the fault that follows.
	spareRounds = 8
)

// readInBackground starts readers. An error that allowed says true to ends one
// quietly; nil allows none. Those that must outlast faults slow down while the test
// waits for something else.
func readInBackground(t *testing.T, root string, objects map[string]int64, allowed func(error) bool) *background {
	t.Helper()
	b, own := &background{t: t, rounds: make(chan struct{}, spareRounds)}, maps.Clone(objects)
	pause := 100 * time.Millisecond
	if allowed != nil {
		pause = 0
	}
	seeds := testmode.Rand(t)
	for range backgroundReaders {
		seed := seeds.Uint64()
		b.group.Go(func() error {
			defer b.quit.Store(true)
			for ; !b.quit.Load(); seed++ {
				if err := randomReads(root, own, seed, readsPerRound); err != nil {
					if allowed != nil && allowed(err) {
						return nil
					}
					return err
				}
				select {
				case b.rounds <- struct{}{}:
				case <-time.After(pause):
				}
			}
			return nil
		})
	}
	t.Cleanup(func() { b.quit.Store(true) })
	return b
}

// more waits until that many more reads are done.
func (b *background) more(n int) {
	b.t.Helper()
	ctx := bounded(b.t)
	earlier := len(b.rounds) + backgroundReaders
	for n += earlier * readsPerRound; n > 0 && !b.quit.Load(); {
		select {
		case <-b.rounds:
			n -= readsPerRound
		case <-time.After(process.Poll):
			must.OK(b.t, ctx.Err())
		}
	}
}

// stop ends the readers and returns what they saw.
func (b *background) stop() {
	b.t.Helper()
	b.quit.Store(true)
	if err := b.group.Wait(); err != nil {
		b.t.Error(err)
	}
}
