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

// TestReleasedMasterReturns: a feature is used while a master is away. It comes back as a
// release that lacks the feature, stops, and goes on when it is upgraded again.
func TestReleasedMasterReturns(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Released)
	released, err := testenv.FirstRelease.Binary(t.Context())
	must.OK(t, err)
	now := os.Getenv(binaryEnv)
	c, err := harness.New(harness.Config{Binary: now, Dir: t.TempDir(), Masters: 3, Workers: 1, Cache: "64MiB"})
	must.OK(t, err)
	c.EndWith(t)
	must.OK(t, c.Start(bounded(t)))
	u := &trip{Cluster: c, t: t, now: now, source: t.TempDir()}
	u.bind("/data", now)
	leader, err := c.Leader(bounded(t))
	must.OK(t, err)
	late := c.Followers(leader)[0]
	is := func(want string) {
		t.Helper()
		must.OK(t, harness.Until(bounded(t), func() error {
			states, err := c.Members(t.Context())
			if err == nil && states[late.Name] != want {
				err = errors.New(late.Name + " is " + states[late.Name])
			}
			return err
		}))
	}
	is("follower")
	must.OK(t, late.Terminate(waitTimeout))
	is("silent")
	u.run(now, "ufs", "set", "/data", "ttl=30s")

	late.Use(released)
	must.OK(t, late.Start())
	must.OK(t, harness.Until(bounded(t), func() error {
		if late.Running() {
			return errors.New("the release goes on")
		}
		return nil
	}))
	if log := late.LogTail(); !strings.Contains(log, `unknown field "use_feature"`) {
		t.Errorf("the release ends with:\n%s", log)
	}
	late.Use(now)
	must.OK(t, late.Start())
	must.OK(t, late.Ready(bounded(t)))
	is("follower")
}
