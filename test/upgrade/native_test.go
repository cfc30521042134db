package upgrade

import (
	"os"
	"path/filepath"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/cluster"
)

// TestNativeNeedsAllUpgraded: a native under-store is refused while a master or a worker of the
// latest release runs. Afterwards that release's commands use it too.
func TestNativeNeedsAllUpgraded(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Released)
	released, err := testenv.LatestRelease.Binary(t.Context())
	must.OK(t, err)
	segments, err := os.MkdirTemp("/var/tmp", "millrace") //nolint:usetesting // t.TempDir may be a tmpfs, which is refused
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, os.RemoveAll(segments)) })
	c, err := cluster.New(cluster.Config{Binary: released, Dir: t.TempDir(), Masters: 1, Workers: 1, Cache: "64MiB"})
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, c.Close()) })
	must.OK(t, c.Start(bounded(t)))
	u, add := &trip{Cluster: c, t: t, now: os.Getenv(binaryEnv)}, []string{"ufs", "add", "/scratch", "native:"}
	master, worker := c.Masters()[0], c.Workers()[0]

	u.refused(u.now, add, "earlier version", "upgrade")
	u.replace(master, u.now)
	u.refused(u.now, add, "feature native", "worker ", "upgrade")
	worker.Setenv("MILLRACE_WORKER_DURABLE_DIR=" + segments)
	u.replace(worker, u.now)
	u.run(u.now, add...)
	u.run(u.now, "status", "--wait", patience.String())

	file, want := filepath.Join(t.TempDir(), "f"), content("f", 700<<10)
	must.OK(t, os.WriteFile(file, want, 0o600))
	for writer, reader := range map[string]string{u.now: released, released: u.now} {
		u.run(writer, "put", file, "/scratch/d/next")
		u.run(writer, "mv", "/scratch/d/next", "/scratch/f")
		got := u.run(reader, "cat", "/scratch/f")
		if u.run(reader, "rm", "/scratch/f"); got != string(want) {
			t.Errorf("%s reads %d bytes that are not the %d written", reader, len(got), len(want))
		}
	}
}
