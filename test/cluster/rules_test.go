package cluster

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/test/harness"
)

// TestPinsOutlastScansAndMasters scans more than twice what the cache holds, also after the
// worker was killed and started while no master runs.
func TestPinsOutlastScansAndMasters(t *testing.T) {
	t.Parallel()
	const size, hot, cold = 256 << 10, 8, 80
	dir := t.TempDir()
	var names []string
	for i := range hot + cold {
		name := fmt.Sprintf("/%s/f%d", []string{"hot", "scan"}[min(i/hot, 1)], i)
		must.OK(t, os.MkdirAll(filepath.Dir(dir+name), 0o700))
		must.OK(t, os.WriteFile(dir+name, content(name, size), 0o600))
		names = append(names, name)
	}
	c := start(t, 1, 1, func(cfg *Config) { cfg.Cache = "8MiB" })
	c.addUFS(t, "/", "file://"+dir, nil)
	c.run(t, "pin", "/hot")
	c.run(t, "load", "/hot")
	cl, err := c.Client(t.Context(), func(cfg *client.Config) { cfg.ShortCircuit = false })
	must.OK(t, err)
	t.Cleanup(func() { _ = cl.Close() })
	var files []*client.File
	for _, name := range names {
		var e *client.Entry
		must.OK(t, harness.Until(bounded(t), func() (err error) { // a file that was written a moment ago is not kept
			if e, err = cl.Stat(t.Context(), name, client.StatOptions{WithTicket: true}); err == nil && e.Ticket.Unsettled {
				err = fmt.Errorf("%s may still change", name)
			}
			return err
		}))
		f, err := cl.OpenEntry(t.Context(), e)
		must.OK(t, err)
		t.Cleanup(func() { _ = f.Close() })
		files = append(files, f)
	}
	read := func(files []*client.File) {
		t.Helper()
		b := make([]byte, size)
		for _, f := range files {
			for range 2 { // what is read twice has proved itself
				if n, err := f.ReadAt(b, 0); n != size || !bytes.Equal(b, content(f.Entry().Path, size)) {
					t.Fatalf("%s: %d bytes, or wrong ones: %v", f.Entry().Path, n, err)
				}
			}
		}
	}
	master, worker := c.Masters()[0], c.Workers()[0]
	scanKeepsPinned := func() {
		t.Helper()
		const fetched = "millrace_worker_miss_bytes_total"
		read(files[hot:])
		before, err := worker.Metric(t.Context(), fetched)
		must.OK(t, err)
		read(files[:hot])
		if after, err := worker.Metric(t.Context(), fetched); err != nil || before == 0 || after != before {
			t.Fatalf("%v bytes were fetched after the scan, and %v after the pinned files were read: %v", before, after, err)
		}
	}
	scanKeepsPinned()

	master.Kill()
	worker.Kill()
	must.OK(t, worker.Start())
	scanKeepsPinned()
	if n, err := worker.Metric(t.Context(), "millrace_tier_evicted_bytes_total"); err != nil || n == 0 {
		t.Fatalf("the scan evicted %v bytes: %v", n, err)
	}

	// A worker that misses a change has it with its next heartbeat.
	worker.Kill()
	must.OK(t, master.Start())
	c.leader(t)
	changed, err := cl.Unpin(t.Context(), "/hot/f0")
	if err != nil || changed.Settings["pin"] != "no" || len(changed.Behind) != 1 {
		t.Fatalf("unpin below a pin: %+v, %v", changed, err)
	}
	must.OK(t, worker.Start())
	must.OK(t, harness.Until(bounded(t), func() error {
		held, err := cl.RulesAt(t.Context(), "/hot")
		if err == nil && held.PinnedBytes != (hot-1)*size {
			err = fmt.Errorf("%d bytes are pinned", held.PinnedBytes)
		}
		return err
	}))
}

// TestRulesSetAtOnceOutlastTheLeader: changes of one rule at the same time lose nothing
// of each other.
func TestRulesSetAtOnceOutlastTheLeader(t *testing.T) {
	t.Parallel()
	c := start(t, 3, 2, nil)
	c.source(t, 1, 1)
	cl, err := c.Client(t.Context(), nil)
	must.OK(t, err)
	t.Cleanup(func() { _ = cl.Close() })
	// The first rule needs a word from every member.
	must.OK(t, harness.Until(bounded(t), func() error { _, err := cl.Pin(t.Context(), "/", ""); return err }))
	var g sync.WaitGroup
	for key, value := range map[string]string{"expire": "7d", "quota": "1GiB", "skip": "*.tmp"} {
		g.Go(func() {
			if _, err := cl.SetRule(t.Context(), "/", map[string]string{key: value}); err != nil {
				t.Error(err)
			}
		})
	}
	g.Wait()
	c.leader(t).Kill()
	c.leader(t)
	if out := c.run(t, "rules", "ls"); !strings.Contains(out, "pin=yes expire=7d quota=1GiB skip=*.tmp") {
		t.Errorf("the new leader has:\n%s", out)
	}
}
