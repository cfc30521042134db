package cluster

import (
	"slices"
	"testing"

	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

const (
	modelPath, modelSize = "/f0000.bin", 24 << 20
	referredBytes        = "millrace_worker_peer_referred_bytes_total"
)

// withModel starts eight hosts over one file, which has one owner.
func withModel(t *testing.T, env ...string) *Cluster {
	t.Helper()
	c := start(t, 1, 8, func(cfg *Config) {
		ofOwnHosts(cfg)
		defaultTimers(cfg)
		cfg.Env = append(append(cfg.Env, "MILLRACE_MASTER_WHOLE_FILE_LIMIT=1GiB"), env...)
	})
	c.settled(t, c.source(t, 1, modelSize, "ttl=100ms"))
	return c
}

// TestSourcesFail kills one and freezes the other of the two workers to which the owner refers, when the other
// hosts have begun to read from them. No hedge helps out.
func TestSourcesFail(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	c := withModel(t, "MILLRACE_CLIENT_HEDGE_THRESHOLD=1h")
	c.run(t, "load", "/")
	others := slices.DeleteFunc(slices.Clone(c.Workers()), func(p *Process) bool {
		n, err := p.Metric(t.Context(), ufsBytes)
		must.OK(t, err)
		return n >= modelSize
	})
	files := make([]*client.File, len(others))
	for i, p := range others {
		cl, err := c.Client(t.Context(), onHost(p))
		must.OK(t, err)
		t.Cleanup(func() { cl.Close() })
		files[i], err = cl.Open(t.Context(), modelPath)
		must.OK(t, err)
		t.Cleanup(func() { files[i].Close() })
		if i < 2 {
			err = checkWhole(files[i], modelPath, modelSize)
		} else {
			_, err = files[i].ReadAt(make([]byte, 1<<20), 0)
		}
		must.OK(t, err)
	}
	if c.sum(t, referredBytes) == 0 {
		t.Fatal("nobody was referred")
	}
	others[0].Kill()
	must.OK(t, others[1].Pause())
	var g errgroup.Group
	for _, f := range files[2:] {
		g.Go(func() error { return checkWhole(f, modelPath, modelSize) })
	}
	must.OK(t, g.Wait())
	must.OK(t, others[1].Resume())
}

func TestLoadedCopiesComeFromEachOther(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	c := withModel(t, "MILLRACE_WORKER_PEER_TIMEOUT=1m")
	probed := c.sum(t, ufsBytes)
	c.run(t, "load", "--replicas", "8", "/")
	c.awaitCached(t, 8*modelSize)
	eventually(t, "five copies that the owner did not send", func() bool { return c.sum(t, referredBytes) == 5*modelSize })
	if n := c.sum(t, ufsBytes) - probed; n != modelSize {
		t.Errorf("%v bytes came from the under-store, want %d", n, modelSize)
	}
}
