package upgrade

import (
	"os"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

// TestRecoverReleasedMaster recovers a directory of the released build. The two other masters
// are upgraded and return, and end without reaching the survivor's log.
func TestRecoverReleasedMaster(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	ctx := bounded(t)
	c := startPlain(t, harness.Config{Binary: binaryOf(t, testenv.FirstRelease), Masters: 3})
	run := func(args ...string) string {
		t.Helper()
		out, err := c.RunBy(ctx, os.Getenv(binaryEnv), args...)
		must.OK(t, err)
		return out
	}
	c.run("ufs", "add", "/before", "file://"+t.TempDir())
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

	for _, p := range c.Followers(survivor) {
		p.Use(os.Getenv(binaryEnv))
		must.OK(t, p.Start())
		must.Eventually(t, "an old master ends", func() bool { return !p.Running() && strings.Contains(p.Log(), "its group was replaced") })
	}
	if got := run("ufs", "ls", "--masters", survivor.Address("grpc")); !strings.Contains(got, "/before") || !strings.Contains(got, "/after") {
		t.Errorf("the survivor has\n%s", got)
	}
}
