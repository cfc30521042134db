package cluster

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/hosts"
)

var lostMiB = flag.Int64("lost-mib", 128, "how much the disk holds that TestCopiesOnFourHosts loses")

// shardWriter writes the shards of a checkpoint, one after the other.
type shardWriter struct {
	shards  atomic.Int64  // that were closed
	longest time.Duration // of all its calls
}

func shard(writer int, number int64) (path string, data []byte) {
	path = fmt.Sprintf("/scratch/shard-%d-%d", writer, number)
	return path, content(path, 32<<20)
}

func (w *shardWriter) write(path string, data []byte) error {
	last := time.Now()
	lap := func() { w.longest, last = max(w.longest, time.Since(last)), time.Now() }
	f, err := os.Create(path)
	if lap(); err != nil {
		return err
	}
	defer lap()
	for part := range slices.Chunk(data, 1<<20) {
		_, err = f.Write(part)
		if lap(); err != nil {
			break
		}
	}
	return cmp.Or(err, f.Close())
}

// startOnFourHosts gives each a worker, and three of them a master. The mounts of the first two are returned.
func startOnFourHosts(t *testing.T, env ...string) (_ *replicated, _ *hosts.Network, points []string) {
	t.Helper()
	testenv.Require(t, testenv.Namespaces)
	testenv.Require(t, testenv.Fuse)
	network, err := hosts.New(t.Context(), t.TempDir())
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, network.Close()) })
	for i := range 4 {
		must.OK(t, network.Add(t.Context(), fmt.Sprint("host-", i)))
	}
	r := startReplicated(t, 3, 4, func(cfg *Config) {
		defaultTimers(cfg)
		cfg.Env = append(cfg.Env, env...)
		cfg.Hosts, cfg.Host = false, func(name string) hosts.Place {
			_, number, _ := strings.Cut(name, "-")
			return network.Place("host-" + number)
		}
	})
	for range 2 {
		m, err := r.AddMount()
		must.OK(t, err)
		launch(t, m)
		points = append(points, fmt.Sprintf("/proc/%d/root%s", m.PID(), m.MountPoint))
	}
	return r, network, points
}

// TestCopiesOnFourHosts has one lose its disk, and fall silent, while two others write a checkpoint.
// It logs the times that a quiet machine should keep below 5 s and, with -lost-mib 1024, 20 s.
func TestCopiesOnFourHosts(t *testing.T) {
	testmode.Long(t)
	if ranApart(t) {
		return
	}
	r, network, points := startOnFourHosts(t)
	lost := r.Workers()[3]
	for _, p := range r.Workers() {
		r.id(t, p) // now, since a process that starts later inherits the writers' files
	}
	var writers [2]shardWriter
	all, ctx := errgroup.WithContext(t.Context())
	var gone atomic.Bool
	for i := range writers {
		all.Go(func() error {
			for w, last := &writers[i], false; !last && ctx.Err() == nil; w.shards.Add(1) {
				last = gone.Load() // so one is begun after the loss
				path, data := shard(i, w.shards.Load())
				if err := w.write(points[i]+path, data); err != nil {
					return err
				}
			}
			return nil
		})
	}
	for step := range testmode.Bulk(t, 32, *lostMiB) / 32 {
		eventually(t, "the disk fills", func() bool { return ctx.Err() != nil || r.stored(t, lost) >= (step+1)*32<<20 })
	}
	_, err := network.Isolate(t.Context(), "host-3")
	began := time.Now()
	lost.Kill()
	had := r.stored(t, lost)
	gone.Store(true)
	must.OK(t, errors.Join(err, os.RemoveAll(r.dirOf(t, lost)), all.Wait()))
	t.Logf("host-3 has lost %d MiB; the longest call of a writer took %v; status:\n%s", had>>20, max(writers[0].longest, writers[1].longest), r.run(t, "status"))
	r.awaitCopies(t, 3)
	t.Logf("three copies are back %v after the loss; status:\n%s", time.Since(began), r.run(t, "status"))

	r.forget(t, lost)
	r.checkReplicas(t)
	for _, p := range r.Workers()[:2] {
		must.OK(t, p.Terminate(waitTimeout))
	}
	r.evict(t)
	for i := range writers {
		for number := range writers[i].shards.Load() {
			path, data := shard(i, number)
			wantFile(t, points[1-i]+path, data)
		}
	}
}
