package cluster

import (
	"io"
	"path"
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

// openEverywhere loads the model, and opens it on each host but its owner's.
func (c *Cluster) openEverywhere(t *testing.T) (others []*Process, files []*client.File) {
	t.Helper()
	c.run(t, "load", "/")
	others = slices.DeleteFunc(slices.Clone(c.Workers()), func(p *Process) bool {
		n, err := p.Metric(t.Context(), ufsBytes)
		must.OK(t, err)
		return n >= modelSize
	})
	for _, p := range others {
		cl, err := c.Client(t.Context(), onHost(p))
		must.OK(t, err)
		t.Cleanup(func() { cl.Close() })
		f, err := cl.Open(t.Context(), modelPath)
		must.OK(t, err)
		t.Cleanup(func() { f.Close() })
		files = append(files, f)
	}
	return others, files
}

// readTogether reads the MiB at off on each host.
func readTogether(t *testing.T, files []*client.File, model []byte, off int64) {
	t.Helper()
	var g errgroup.Group
	for _, f := range files {
		g.Go(func() error { return yields(io.NewSectionReader(f, off, 1<<20), model[off:][:1<<20]) })
	}
	must.OK(t, g.Wait())
}

// TestHostsThatReadAtOnceShareTheWork: the first read of each makes a complete copy, mostly from the others.
func TestHostsThatReadAtOnceShareTheWork(t *testing.T) {
	t.Parallel()
	c := withModel(t, "MILLRACE_CLIENT_HEDGE_THRESHOLD=1h", "MILLRACE_WORKER_PEER_TIMEOUT=1m")
	_, files := c.openEverywhere(t)
	model := content(path.Base(modelPath), modelSize)
	for off := int64(0); off < modelSize; off += 1 << 20 {
		readTogether(t, files, model, off)
	}
	eventually(t, "each host has a copy", func() bool { return c.sum(t, cachedBytes) == 8*modelSize })
	eventually(t, "five that the owner did not send", func() bool { return c.sum(t, referredBytes) == 5*modelSize })
	if direct := slices.Max(c.served(t)); direct > modelSize {
		t.Errorf("one worker has sent %v bytes to readers", direct)
	}
}

// TestSourcesFail kills one and freezes the other of the two workers to which the owner refers, when the other
// hosts have begun to read from them. No hedge helps out.
func TestSourcesFail(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	c := withModel(t, "MILLRACE_CLIENT_HEDGE_THRESHOLD=1h")
	others, files := c.openEverywhere(t)
	model := content(path.Base(modelPath), modelSize)
	readTogether(t, files, model, 0) // which makes it a shared file
	for _, f := range files[:2] {
		must.OK(t, checkWhole(f, modelPath, modelSize))
	}
	readTogether(t, files[2:], model, 1<<20)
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
	eventually(t, "eight copies", func() bool { return c.sum(t, cachedBytes) == 8*modelSize })
	eventually(t, "five copies that the owner did not send", func() bool { return c.sum(t, referredBytes) == 5*modelSize })
	if n := c.sum(t, ufsBytes) - probed; n != modelSize {
		t.Errorf("%v bytes came from the under-store, want %d", n, modelSize)
	}
}
