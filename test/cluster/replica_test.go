package cluster

import (
	"errors"
	"fmt"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

// ofOwnHosts makes each worker one of a host of its own.
func ofOwnHosts(cfg *Config) { cfg.Hosts = true }

// ufsBytes counts what a worker has read from under-stores. It may be above 0 before
// the first read: the health probes of `ufs add` and `status` read a byte of a settled file.
const ufsBytes = "millrace_worker_ufs_read_bytes_total"

// settled waits until no file is so young that its version might change unseen,
// since such ones are not kept.
func (c *Cluster) settled(t *testing.T, files map[string]int64) {
	t.Helper()
	cl, err := c.Client(t.Context(), nil)
	must.OK(t, err)
	defer cl.Close()
	for name := range files {
		options := client.StatOptions{WithTicket: true}
		must.OK(t, harness.Until(bounded(t), func() error {
			e, err := cl.Stat(t.Context(), name, options)
			if err == nil && e.Ticket.Unsettled {
				options.Fresh = true // or the masters repeat their answer until it expires
				err = fmt.Errorf("%s may still change", name)
			}
			return err
		}))
	}
}

// onHost makes a client one of a worker's host.
func onHost(p *Process) func(*client.Config) {
	return func(cfg *client.Config) {
		cfg.HostID = p.Name
		throughWorkers(cfg)
	}
}

// readOn reads all files on the hosts of some workers, each time by a new client, as commands do.
func (c *Cluster) readOn(t *testing.T, files map[string]int64, hosts ...*Process) {
	t.Helper()
	for _, p := range hosts {
		cl, err := c.Client(t.Context(), onHost(p))
		must.OK(t, err)
		for name, size := range files {
			must.OK(t, readWhole(t.Context(), cl, name, size))
		}
		must.OK(t, cl.Close())
	}
}

// TestReplicas reads the same files on every one of three hosts: the
// under-store gives each once, and the first read makes no copy. What a host has read
// again it reads without anybody else, also when all the other workers are dead.
func TestReplicas(t *testing.T) {
	t.Parallel()
	const count, size = 30, 300 << 10
	c := start(t, 1, 3, func(cfg *Config) { ofOwnHosts(cfg); noHedges(cfg) })
	files := c.source(t, count, size, "ttl=100ms")
	c.settled(t, files)
	const given = "millrace_worker_descriptors_total"
	const sent, served = "millrace_worker_peer_sent_bytes_total", "millrace_worker_bytes_served_total"
	first, probed := c.Workers()[0], c.sum(t, ufsBytes)
	readAll := func() { c.readOn(t, files, c.Workers()...) }
	readAll()
	if n, through := c.sum(t, cachedBytes), c.sum(t, sent); n != count*size || through != 0 {
		t.Errorf("after the first reads %v bytes are cached, want %d; workers sent each other %v", n, count*size, through)
	}
	c.readUntilCached(t, 3*count*size, readAll)
	if n := c.sum(t, ufsBytes) - probed; n != count*size {
		t.Errorf("%v bytes came from the under-store for three hosts, want %d", n, count*size)
	}
	const through = 2 * count * size
	eventually(t, "each copy is sent once", func() bool { return c.sum(t, sent) == through })
	before, err := first.Metric(t.Context(), served)
	must.OK(t, err)
	c.readOn(t, files, first)
	after, err := first.Metric(t.Context(), served)
	must.OK(t, err)
	if after-before != count*size || c.sum(t, sent) != through {
		t.Errorf("of %d bytes that were read again, its worker served %v, and the others sent it %v", count*size, after-before, c.sum(t, sent)-through)
	}

	// Replicas are handed out as what is owned is, and count once.
	before, err = first.Metric(t.Context(), given)
	must.OK(t, err)
	cl, err := c.Client(t.Context(), func(cfg *client.Config) { cfg.HostID = first.Name })
	must.OK(t, err)
	for name := range files {
		f, err := cl.Open(t.Context(), name)
		must.OK(t, err)
		d, err := f.Descriptor(t.Context())
		must.OK(t, err)
		must.OK(t, errors.Join(d.Close(), f.Close()))
	}
	must.OK(t, cl.Close())
	after, err = first.Metric(t.Context(), given)
	must.OK(t, err)
	if after-before != count {
		t.Errorf("its worker handed out %v of %d files", after-before, count)
	}
	if usage := c.usage(t); usage.CachedBytes != count*size {
		t.Errorf("%d bytes count as cached, want %d", usage.CachedBytes, count*size)
	}

	for _, other := range c.Workers()[1:] {
		other.Kill()
	}
	own, err := first.Metric(t.Context(), ufsBytes)
	must.OK(t, err)
	c.readOn(t, files, first)
	if n, err := first.Metric(t.Context(), ufsBytes); err != nil || n != own {
		t.Errorf("with its owners dead, the under-store was asked for %v bytes: %v", n-own, err)
	}
}

const cachedBytes, replicaBytes = "millrace_tier_cached_bytes", "millrace_tier_replica_bytes"

// readUntilCached repeats reads, which is the evidence for copies, until all workers together have so many bytes.
func (c *Cluster) readUntilCached(t *testing.T, bytes float64, read func()) {
	t.Helper()
	must.OK(t, harness.Until(bounded(t), func() error {
		read()
		if n := c.sum(t, cachedBytes); n != bytes {
			return fmt.Errorf("%v bytes are cached, want %v", n, bytes)
		}
		return nil
	}))
}

// usage sums what is in the whole namespace.
func (c *Cluster) usage(t *testing.T) client.Usage {
	t.Helper()
	cl, err := c.Client(t.Context(), nil)
	must.OK(t, err)
	defer cl.Close()
	u, err := cl.Usage(t.Context(), "/")
	must.OK(t, err)
	return u
}

// TestReplicasWithoutOwners kills and freezes the owners while replicas are
// filled from them and read, under readers that check every byte and see no
// error.
func TestReplicasWithoutOwners(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	c := start(t, 1, 3, func(cfg *Config) {
		ofOwnHosts(cfg)
		defaultTimers(cfg)
	})
	files := c.source(t, 120, 300<<10, "ttl=100ms")
	c.settled(t, files)
	reader, owners := c.Workers()[0], c.Workers()[1:]
	cl, err := c.Client(t.Context(), func(cfg *client.Config) {
		cfg.HostID = reader.Name
		throughWorkers(cfg)
	})
	must.OK(t, err)
	defer cl.Close()
	r := c.readers(t, cl, 4, files)
	eventually(t, "the first copy is made", func() bool { r.progress(t, 4); return c.sum(t, replicaBytes) > 0 })
	must.OK(t, owners[0].Pause())
	t.Logf("worst read when %s was paused: %v", owners[0].Name, r.progress(t, 40))
	owners[1].Kill()
	t.Logf("worst read when %s was killed: %v", owners[1].Name, r.progress(t, 240))
	must.OK(t, owners[0].Resume())
	must.OK(t, owners[1].Start())
	must.OK(t, owners[1].Ready(bounded(t)))
	t.Logf("worst read when both were back: %v", r.progress(t, 240))

	// And what is new to the host, beside readers of what it has.
	c.run(t, "free", "/")
	owners[1].Kill()
	t.Logf("worst read when the cache was empty and %s dead: %v", owners[1].Name, r.progress(t, 240))
	r.stop(t)
}

// TestReplicasFollowTheirObjects frees files, replaces them and unbinds their
// under-store: what was a replica goes as what is owned does.
func TestReplicasFollowTheirObjects(t *testing.T) {
	t.Parallel()
	const count, size = 20, 300 << 10
	c := start(t, 1, 2, func(cfg *Config) { ofOwnHosts(cfg); noHedges(cfg) })
	files := c.source(t, count, size, "ttl=100ms")
	c.settled(t, files)
	readAll := func() { c.readOn(t, files, c.Workers()...) }
	c.readUntilCached(t, 2*count*size, readAll)
	if n := c.sum(t, replicaBytes); n < count*size {
		t.Fatalf("%v bytes of replicas, want those of %d files on one of two workers each", n, count)
	}
	c.run(t, "free", "/")
	if n, r := c.sum(t, cachedBytes), c.sum(t, replicaBytes); n != 0 || r != 0 {
		t.Errorf("%v bytes are cached after all was freed, %v of replicas", n, r)
	}
	c.readUntilCached(t, 2*count*size, readAll)
	c.run(t, "ufs", "rm", "--free", "/")
	must.OK(t, harness.Until(bounded(t), func() error {
		if n, r := c.sum(t, cachedBytes), c.sum(t, replicaBytes); n != 0 || r != 0 {
			return fmt.Errorf("%v bytes are cached of a mount that is gone, %v of replicas", n, r)
		}
		return nil
	}))
}

// TestSpread: with placement=spread a file is on its owner alone.
func TestSpread(t *testing.T) {
	t.Parallel()
	const count, size = 30, 100 << 10
	c := start(t, 1, 3, func(cfg *Config) { ofOwnHosts(cfg); noHedges(cfg) })
	files := c.source(t, count, size, "placement=spread", "ttl=100ms")
	c.settled(t, files)
	c.readOn(t, files, c.Workers()...)
	if n, asked := c.sum(t, cachedBytes), c.sum(t, "millrace_worker_replicas_declined_total"); n != count*size || asked != 0 {
		t.Errorf("%v bytes are cached, want each of %d once; %v reads count as evidence for copies", n, count*size, asked)
	}
}

// TestFilesWithoutCopies do not pass the host's worker, which still learns of each read.
func TestFilesWithoutCopies(t *testing.T) {
	t.Parallel()
	const count, size = 60, 256 << 10
	c := start(t, 1, 3, func(cfg *Config) {
		ofOwnHosts(cfg)
		noHedges(cfg)
		cfg.Cache, cfg.TierTOML = "64MiB", "replica_share = 0.001" // less than a file
	})
	files := c.source(t, count, size, "ttl=100ms")
	c.settled(t, files)
	host := c.Workers()[0]
	cl, err := c.Client(t.Context(), func(cfg *client.Config) { cfg.HostID = host.Name })
	must.OK(t, err)
	defer cl.Close()
	epoch := func(askDescriptor bool) {
		t.Helper()
		for name := range files {
			f, err := cl.Open(t.Context(), name)
			must.OK(t, err)
			if askDescriptor { // as a mount does
				if d, err := f.FillDescriptor(t.Context()); !errors.Is(err, client.ErrNotCached) {
					must.OK(t, err)
					f.UseDescriptor(d)
				}
			}
			must.OK(t, errors.Join(checkWhole(f, name, size), f.Close()))
		}
	}
	epoch(true)
	cached, err := host.Metric(t.Context(), cachedBytes)
	must.OK(t, err)
	const relayed, declined = "millrace_worker_peer_read_bytes_total", "millrace_worker_replicas_declined_total"
	elsewhere := count - cached/size
	eventually(t, "the client reports its first reads", func() bool { return c.sum(t, declined) == elsewhere })
	for _, askDescriptor := range []bool{true, false, true} {
		r, d := c.sum(t, relayed), c.sum(t, declined)
		epoch(askDescriptor)
		eventually(t, "the client reports its reads, in batches", func() bool { return c.sum(t, declined) >= d+max(elsewhere, 1) })
		if r, d = c.sum(t, relayed)-r, c.sum(t, declined)-d; r != 0 || d != elsewhere {
			t.Errorf("%v bytes went through the host's worker, which knows of %v reads of %v files", r, d, elsewhere)
		}
	}
	if n := c.sum(t, "millrace_tier_evicted_bytes_total"); n != 0 {
		t.Errorf("%v bytes were evicted", n)
	}
}

// TestCopyOfASpreadFile: it is handed out like any other, counts once, and needs no owner.
func TestCopyOfASpreadFile(t *testing.T) {
	t.Parallel()
	const name, size = "/f0000.bin", 66 << 20
	c := start(t, 1, 3, func(cfg *Config) {
		ofOwnHosts(cfg)
		noHedges(cfg)
		cfg.Cache, cfg.Env = "256MiB", append(cfg.Env, "MILLRACE_WORKER_PEER_TIMEOUT=1m")
	})
	c.settled(t, c.source(t, 1, size, "ttl=100ms", "block_size=4MiB"))
	cl, err := c.Client(t.Context(), func(cfg *client.Config) { cfg.HostID = c.Workers()[0].Name })
	must.OK(t, err)
	defer cl.Close()
	probed := c.sum(t, ufsBytes)
	must.OK(t, readWhole(t.Context(), cl, name, size))
	if n := c.sum(t, replicaBytes); n != 0 {
		t.Errorf("the first read has copied %v bytes", n)
	}
	f, err := cl.Open(t.Context(), name)
	must.OK(t, err)
	defer f.Close()
	must.OK(t, harness.Until(bounded(t), func() error {
		must.OK(t, readWhole(t.Context(), cl, name, size))
		d, err := f.Descriptor(t.Context())
		if err == nil {
			f.UseDescriptor(d)
		}
		return err
	}))
	if fetched, counted := c.sum(t, ufsBytes)-probed, c.usage(t).CachedBytes; fetched != size || counted != size {
		t.Errorf("%v bytes were fetched and %d count as cached, want %d", fetched, counted, size)
	}
	for _, w := range c.Workers() {
		w.Kill()
	}
	must.OK(t, checkWhole(f, name, size))
}

// TestPrefetchSendsNothingHere, from the owners of all blocks.
func TestPrefetchSendsNothingHere(t *testing.T) {
	t.Parallel()
	const name, size = "/f0000.bin", 20 << 20
	c := start(t, 1, 3, func(cfg *Config) {
		ofOwnHosts(cfg)
		noHedges(cfg)
		cfg.MasterTOML = `whole_file_limit = "1KiB"`
	})
	c.settled(t, c.source(t, 1, size, "ttl=100ms", "block_size=2MiB", "read_ahead=off"))
	cl, err := c.Client(t.Context(), onHost(c.Workers()[0]))
	must.OK(t, err)
	defer cl.Close()
	f, err := cl.Open(t.Context(), name)
	must.OK(t, err)
	defer f.Close()
	must.OK(t, f.Prefetch(t.Context()))
	sent := c.sum(t, "millrace_worker_bytes_served_total") + c.sum(t, "millrace_worker_peer_sent_bytes_total")
	if n := c.sum(t, cachedBytes); n != size || sent != 0 {
		t.Errorf("%v bytes are cached, want %d; %v were sent", n, size, sent)
	}
}
