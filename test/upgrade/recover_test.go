package upgrade

import (
	"errors"
	"os"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

// TestRecoverReleasedMaster recovers a directory of the released build. The two other masters
// return with that build, elect a leader, and do not reach the survivor's log.
func TestRecoverReleasedMaster(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Released)
	ctx := bounded(t)
	released, err := testenv.FirstRelease.Binary(ctx)
	must.OK(t, err)
	c, err := harness.New(harness.Config{Binary: released, Dir: t.TempDir(), Masters: 3})
	must.OK(t, err)
	c.EndWith(t)
	must.OK(t, c.Start(ctx))
	run := func(args ...string) string {
		t.Helper()
		out, err := c.RunBy(ctx, os.Getenv(binaryEnv), args...)
		must.OK(t, err)
		return out
	}
	run("ufs", "add", "/before", "file://"+t.TempDir())
	survivor, err := c.Leader(ctx)
	must.OK(t, err)
	for _, p := range c.Masters() {
		p.Kill()
	}
	run("masters", "recover", "--yes", "--config", survivor.ConfigFile())
	survivor.Use(os.Getenv(binaryEnv))
	must.OK(t, survivor.Start())
	must.OK(t, survivor.Ready(ctx))
	run("ufs", "add", "/after", "file://"+t.TempDir())

	old := c.Followers(survivor)
	must.OK(t, errors.Join(old[0].Start(), old[1].Start()))
	must.OK(t, survivor.Until(ctx, func() error {
		if !old[0].Leads(ctx) && !old[1].Leads(ctx) || !strings.Contains(survivor.LogTail(), "is not of this group") {
			return errors.New("the old masters have no leader, or were not refused")
		}
		return nil
	}))
	if got := run("ufs", "ls", "--masters", survivor.Address("grpc")); !strings.Contains(got, "/before") || !strings.Contains(got, "/after") {
		t.Errorf("the survivor has\n%s", got)
	}
}
