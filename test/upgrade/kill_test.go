package upgrade

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/launch/process"
	"millrace/test/harness"
)

// TestKillAndUpgrade has a cluster of each release store all that it can, kills it in the middle of its
// work, kills this build several times while it takes over, and then compares everything.
func TestKillAndUpgrade(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	for _, from := range []struct {
		release testenv.Release
		secure  bool
	}{
		{testenv.FirstRelease, false},
		{testenv.SecondRelease, true},
		{testenv.ThirdRelease, false},
		{testenv.ThirdRelease, true},
		{testenv.FourthRelease, false},
		{testenv.FourthRelease, true},
	} {
		t.Run(fmt.Sprintf("%.7s-secure-%v", from.release, from.secure), func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, from.release, from.secure)
			image := t.TempDir()
			must.OK(t, c.Masters()[0].SaveImage(t.Context(), image))
			var checks []func()
			for _, k := range kinds() {
				if c.release.AtLeast(k.since) {
					checks = append(checks, k.store(c))
				}
			}
			backup := c.backUp()
			c.kill(image)

			c.upgrade()
			c.compareOnEachMaster()
			c.wantCached("/data") // before anything reads them
			c.wantCached("/local")
			c.compareTrees()
			for _, check := range checks {
				check()
			}
			c.run("free", "/")
			c.restartMount()
			c.compareTrees()
			c.run("fsck") // which also compares the masters
			for _, p := range c.Masters() {
				found, err := p.Metric(bounded(t), "millrace_master_damage_timestamp_seconds")
				if found != 0 || err != nil && !errors.Is(err, process.ErrNoMetric) {
					t.Errorf("%s has found damage, or differed from the others: %v, %v", p.Name, found, err)
				}
			}
			c.restore(backup)
		})
	}
}

// kill ends all processes by SIGKILL. The first master gets back the state that it had in an image, as if
// it had applied nothing since: this build has to replay the release's whole log, and to arrive where the others are.
func (c *cluster) kill(image string) {
	c.t.Helper()
	if c.release.AtLeast(testenv.ThirdRelease) {
		c.keepTree("/scratch/last", "echo confirmed > file") // in no master's state yet
	}
	c.killAll()
	state, err := os.ReadFile(filepath.Join(image, "state.db"))
	must.OK(c.t, errors.Join(err, os.WriteFile(filepath.Join(c.Masters()[0].DataDir(), "state.db"), state, 0o600)))
}

// killAll stops all first, so that none outlives another and reacts to its end.
func (c *cluster) killAll() {
	c.t.Helper()
	for _, p := range c.Processes() {
		if p.Running() && p != c.mount {
			must.OK(c.t, p.Pause())
		}
	}
	for _, p := range c.Processes() {
		p.Kill()
	}
}

// upgrade starts this build, and kills it at each stage of its start before it lets it run.
func (c *cluster) upgrade() {
	c.t.Helper()
	c.Use(os.Getenv(binaryEnv))
	first := c.Masters()[0]
	stages := []func(){
		func() {
			must.Eventually(c.t, "a master has opened its state", func() bool { return hasOpenedState(first) })
		},
		func() {
			must.OK(c.t, first.Until(bounded(c.t), func() error { _, err := first.Get(c.t.Context(), "/healthz"); return err }))
		},
		func() { _, err := c.Leader(bounded(c.t)); must.OK(c.t, err) },
		func() { must.OK(c.t, c.Workers()[1].Ready(bounded(c.t))) },
	}
	for _, reached := range stages {
		c.startAll()
		reached()
		c.killAll()
	}
	c.startAll()
	for _, p := range slices.Concat(c.Masters(), c.Workers()[1:]) { // the first worker is drained
		must.OK(c.t, p.Ready(bounded(c.t)))
	}
	c.run("status", "--wait", waitTimeout.String())
	must.OK(c.t, c.mount.Launch(bounded(c.t)))
}

func hasOpenedState(master *harness.Process) bool {
	maps, _ := os.ReadFile(fmt.Sprintf("/proc/%d/maps", master.PID()))
	return strings.Contains(string(maps), "/state.db")
}

func (c *cluster) startAll() {
	c.t.Helper()
	for _, p := range slices.Concat(c.Masters(), c.Workers()) {
		must.OK(c.t, p.Start())
	}
}

func (c *cluster) restartMount() {
	c.t.Helper()
	must.OK(c.t, errors.Join(c.mount.Terminate(waitTimeout), c.mount.Launch(bounded(c.t))))
}

// compareOnEachMaster compares the listings under each leader, and ends with the one that has replayed the log.
func (c *cluster) compareOnEachMaster() {
	c.t.Helper()
	for _, p := range slices.Backward(c.Masters()) {
		c.lead(p)
		c.compareListings()
	}
}

// backUp returns the file of a backup, or "" if the release makes none.
func (c *cluster) backUp() string {
	c.t.Helper()
	if !c.release.AtLeast(testenv.SecondRelease) {
		return ""
	}
	file := filepath.Join(c.t.TempDir(), "backup")
	c.run("masters", "backup", file)
	return file
}

// restore replaces the masters by one from the release's backup.
func (c *cluster) restore(backup string) {
	c.t.Helper()
	if backup == "" {
		return
	}
	for _, p := range c.Masters() {
		p.Kill()
		must.OK(c.t, p.Wipe())
	}
	master := c.Masters()[0]
	_, err := harness.Run(bounded(c.t), master.Program, "masters", "restore", "--config", master.ConfigFile(), backup)
	must.OK(c.t, errors.Join(err, master.Launch(bounded(c.t))))
	c.listings = slices.DeleteFunc(c.listings, func(l listing) bool { // these also show what the workers have done since
		return slices.Contains([]string{"workers ls", "jobs ls", "rules ls", "recovery ls"}, strings.Join(l.args, " "))
	})
	c.compareListings()
	if c.release.AtLeast(testenv.ThirdRelease) {
		c.trees = map[string]string{"/scratch/work": c.trees["/scratch/work"], "/scratch/cold": c.trees["/scratch/cold"]}
		c.restartMount()
		c.compareTrees()
	}
}
