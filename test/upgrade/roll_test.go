package upgrade

import (
	"fmt"
	"math"
	"os"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/launch/process"
	"millrace/test/harness"
)

// TestSameProtocolIsReplacedUnderReaders takes a cluster to another build with this protocol number and
// back, one process at a time. No read fails, and the caches stay warm.
func TestSameProtocolIsReplacedUnderReaders(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Fuse)
	now, next := os.Getenv(binaryEnv), os.Getenv(nextEnv)
	c := startPlain(t, harness.Config{Binary: now, Masters: 3, Workers: 2})
	files := c.bindFiles()
	c.addMount()
	readers := newReaders(t)
	readers.all = []*reader{bySDK(t, c.Cluster), byCat(c.Cluster, "the next", next), byMount(c.mount)}
	readers.start(files)
	for _, binary := range []string{next, now} {
		for i, p := range c.Masters() {
			before := c.fetched()
			c.replace(p, binary)
			c.lead(p)
			readers.more()
			if after := c.fetched(); after != before {
				t.Errorf("workers fetched %v bytes again while %s was replaced", after-before, p.Name)
			}
			c.bind(fmt.Sprint("/more/", binary == next, i), "file://"+t.TempDir())
		}
		c.await([]string{"status"}, "versions", nextVersion+" (")
		for _, p := range c.Workers() {
			before := c.cachedBy(p)
			c.replace(p, binary)
			c.run("status", "--wait", waitTimeout.String())
			if after := c.cachedBy(p); after < before || before == 0 {
				t.Errorf("%s had cached %v bytes, and %v after it was replaced", p.Name, before, after)
			}
			readers.more()
		}
		_, err := harness.Run(bounded(t), process.Program{Binary: binary}, "remount", c.mount.MountPoint)
		must.OK(t, err)
		if running, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", c.mount.ServingPID())); running != binary {
			t.Errorf("the mount runs %s: %v", running, err)
		}
		readers.more()
	}
	must.OK(t, readers.failure())
}

// replace ends a process and starts it again as another build.
func (c *cluster) replace(p *harness.Process, binary string) {
	c.t.Helper()
	must.OK(c.t, p.Terminate(waitTimeout))
	p.Use(binary)
	must.OK(c.t, p.Launch(bounded(c.t)))
}

func (c *cluster) cachedBy(worker *harness.Process) float64 {
	c.t.Helper()
	n, err := worker.Metric(bounded(c.t), "millrace_tier_used_bytes")
	must.OK(c.t, err)
	return n
}

// fetched returns how many bytes of the files, which are whole KiB, the workers have read
// since they started. It leaves out the single bytes by which they probe an under-store.
func (c *cluster) fetched() (sum float64) {
	c.t.Helper()
	for _, w := range c.Workers() {
		n, err := w.Metric(bounded(c.t), "millrace_worker_ufs_read_bytes_total")
		must.OK(c.t, err)
		sum += n - math.Mod(n, 1<<10)
	}
	return sum
}
