package upgrade

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

// TestDamageFromBeforeTheUpgrade upgrades three masters with data, one of which has a flipped bit that the
// release cannot see. Without a command that master is rebuilt, and the records get checksums.
func TestDamageFromBeforeTheUpgrade(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Released)
	released, err := testenv.ThirdRelease.Binary(t.Context())
	must.OK(t, err)
	env := []string{"MILLRACE_WORKER_DURABLE_DIR=" + durableDir(t)}
	c, err := harness.New(harness.Config{Binary: released, Dir: t.TempDir(), Masters: 3, Workers: 1, Cache: "64MiB", Env: env})
	must.OK(t, err)
	c.EndWith(t)
	must.OK(t, c.Start(bounded(t)))
	u, flipped := &trip{Cluster: c, t: t, now: os.Getenv(binaryEnv)}, c.Masters()[1]
	file, want := filepath.Join(t.TempDir(), "f"), content("f", 700<<10)
	must.OK(t, os.WriteFile(file, want, 0o600))
	u.run(released, "ufs", "add", "/scratch", "native:")
	u.run(released, "put", file, "/scratch/precious")
	u.run(released, "masters", "transfer", flipped.Name) // which thus has applied all
	must.OK(t, flipped.Terminate(waitTimeout))
	state := filepath.Join(flipped.DataDir(), "state.db")
	b, err := os.ReadFile(state)
	must.OK(t, errors.Join(err, os.WriteFile(state, bytes.ReplaceAll(b, []byte("precious"), []byte("qrecious")), 0o600)))
	must.OK(t, flipped.Launch(bounded(t)))

	// An upgraded master can go back, and come again.
	for _, binary := range []string{u.now, released} {
		u.replace(c.Masters()[0], binary)
	}
	for _, p := range c.Masters() {
		u.replace(p, u.now)
	}
	u.replace(c.Workers()[0], u.now)
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute) // the masters are compared once a minute
	defer cancel()
	must.OK(t, harness.Until(ctx, func() error {
		if !strings.Contains(flipped.Log(), "was rebuilt from the others") {
			return fmt.Errorf("%s is not rebuilt", flipped.Name)
		}
		return nil
	}))
	must.OK(t, flipped.Ready(bounded(t)))
	u.run(u.now, "masters", "transfer", flipped.Name)
	if got := u.run(u.now, "cat", "/scratch/precious"); got != string(want) {
		t.Errorf("%d bytes are read that are not the %d written", len(got), len(want))
	}
	if status := u.run(u.now, "status", "-o", "json"); !strings.Contains(status, `"checksums"`) {
		t.Errorf("the feature is not used: %s", status)
	}
	if found, err := flipped.Metric(bounded(t), "millrace_master_damage_timestamp_seconds"); found == 0 {
		t.Errorf("the metric does not show the damage: %v", err)
	}
	u.run(u.now, "fsck")
}
