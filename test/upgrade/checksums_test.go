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
// release cannot see. Without a command that master is rebuilt.
func TestDamageFromBeforeTheUpgrade(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	env := []string{"MILLRACE_WORKER_DURABLE_DIR=" + durableDir(t)}
	c := startPlain(t, harness.Config{Binary: binaryOf(t, testenv.ThirdRelease), Masters: 3, Workers: 1, Env: env})
	flipped := c.Masters()[1]
	file, want := filepath.Join(t.TempDir(), "f"), content("precious", 700<<10)
	must.OK(t, os.WriteFile(file, want, 0o600))
	c.run("ufs", "add", "/scratch", "native:")
	c.run("put", file, "/scratch/precious")
	c.run("masters", "transfer", flipped.Name) // which thus has applied all
	must.OK(t, flipped.Terminate(waitTimeout))
	state := filepath.Join(flipped.DataDir(), "state.db")
	b, err := os.ReadFile(state)
	must.OK(t, errors.Join(err, os.WriteFile(state, bytes.ReplaceAll(b, []byte("precious"), []byte("qrecious")), 0o600)))
	must.OK(t, flipped.Launch(bounded(t)))

	c.killAll()
	c.Use(os.Getenv(binaryEnv))
	c.startAll()
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute) // the masters are compared once a minute
	defer cancel()
	must.OK(t, harness.Until(ctx, func() error {
		if !strings.Contains(flipped.Log(), "was rebuilt from the others") {
			return fmt.Errorf("%s is not rebuilt", flipped.Name)
		}
		return nil
	}))
	must.OK(t, flipped.Ready(bounded(t)))
	c.lead(flipped)
	c.wantFiles(map[string]int64{"/scratch/precious": int64(len(want))})
	if found, err := flipped.Metric(bounded(t), "millrace_master_damage_timestamp_seconds"); found == 0 {
		t.Errorf("the metric does not show the damage: %v", err)
	}
	c.run("fsck")
}
