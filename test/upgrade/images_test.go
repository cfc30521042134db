package upgrade

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/launch/process"
	"millrace/test/harness"
)

// TestReleasedMasterFromAnOldImage rolls the master's machine back to before the upgrade, with its program.
// That release checks no history, so the worker has to refuse it.
func TestReleasedMasterFromAnOldImage(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Released)
	released, err := testenv.ThirdRelease.Binary(t.Context())
	must.OK(t, err)
	env := []string{"MILLRACE_WORKER_DURABLE_DIR=" + durableDir(t)}
	c, err := harness.New(harness.Config{Binary: released, Dir: t.TempDir(), Masters: 1, Workers: 1, Cache: "64MiB", Env: env})
	must.OK(t, err)
	c.EndWith(t)
	must.OK(t, c.Start(bounded(t)))
	u, master, worker := &trip{Cluster: c, t: t, now: os.Getenv(binaryEnv)}, c.Masters()[0], c.Workers()[0]
	file, want, old, newest := filepath.Join(t.TempDir(), "f"), content("f", 700<<10), t.TempDir(), t.TempDir()
	must.OK(t, os.WriteFile(file, want, 0o600))
	u.run(released, "ufs", "add", "/scratch", "native:")
	u.run(released, "put", file, "/scratch/before")
	must.OK(t, master.SaveImage(t.Context(), old))

	u.replace(master, u.now)
	u.replace(worker, u.now)
	u.run(u.now, "put", file, "/scratch/after")
	must.OK(t, errors.Join(worker.Terminate(waitTimeout), master.SaveImage(t.Context(), newest), master.LoadImage(t.Context(), old)))
	master.Use(released)
	must.OK(t, errors.Join(master.Launch(bounded(t)), worker.Start()))
	must.OK(t, worker.Until(bounded(t), func() error {
		if err := process.CheckReady(t.Context(), worker.HTTP); err == nil || !strings.Contains(err.Error(), "a release without epochs") {
			return fmt.Errorf("the worker's readiness is %v", err) //nolint:errorlint // it may be nil
		}
		return nil
	}))

	must.OK(t, master.LoadImage(t.Context(), newest))
	master.Use(u.now)
	must.OK(t, errors.Join(master.Launch(bounded(t)), worker.Ready(bounded(t))))
	u.run(u.now, "fsck")
	if got := u.run(u.now, "cat", "/scratch/after"); got != string(want) {
		t.Errorf("%d bytes are read that are not the %d written", len(got), len(want))
	}
}
