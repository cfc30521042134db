package upgrade

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/protocol"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/launch/process"
	"millrace/test/harness"
)

// namesMismatch returns nil if a text names both protocols, and the step.
func namesMismatch(text string) error {
	for _, part := range []string{"protocol 1 (release d706dbc8 or earlier)", fmt.Sprintf("protocol %d (version ", protocol.Number), "stop all processes"} {
		if !strings.Contains(text, part) {
			return fmt.Errorf("it does not say %q: %s", part, text)
		}
	}
	return nil
}

// TestOtherProtocolIsRefused starts a command, a worker and a master of one side in a cluster of the other.
// Then the upgrade is finished, and nothing is lost.
func TestOtherProtocolIsRefused(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	for _, release := range []testenv.Release{testenv.FirstRelease, testenv.FourthRelease} {
		for _, half := range []string{"one-upgraded", "one-left-behind"} {
			t.Run(fmt.Sprintf("%.7s-%s", release, half), func(t *testing.T) {
				t.Parallel()
				released, now := binaryOf(t, release), os.Getenv(binaryEnv)
				c := startPlain(t, harness.Config{Binary: released, Masters: 3, Workers: 2})
				want := c.bindFiles()
				ours, foreign := released, now
				if half == "one-left-behind" {
					ours, foreign = now, released
				}
				master, worker := c.Masters()[0], c.Workers()[0]
				c.killAll()
				c.Use(ours)
				master.Use(foreign)
				worker.Use(foreign)
				c.startAll()
				must.OK(t, c.Workers()[1].Ready(bounded(t)))
				worker.Kill() // that of a release logs only the first failure, which was that the masters did not listen yet
				must.OK(t, worker.Start())
				if ours == now { // a command of the release gives up at the first master that refuses it
					c.wantFiles(want)
				}
				c.run("ufs", "add", "/later", "file://"+t.TempDir(), "--masters", c.Masters()[1].Address("grpc"))

				_, err := c.RunBy(bounded(t), foreign, "ls", "/data", "--masters", c.Masters()[1].Address("grpc"))
				must.OK(t, namesMismatch(fmt.Sprint(err)))
				// An old master logs no refused call, so there the others do.
				for _, p := range []*harness.Process{worker, map[string]*harness.Process{now: master, released: c.Masters()[1]}[foreign]} {
					must.OK(t, p.Until(bounded(t), func() error { return namesMismatch(p.Log()) }))
				}
				if foreign == now {
					must.OK(t, worker.Until(bounded(t), func() error { return namesMismatch(fmt.Sprint(process.CheckReady(t.Context(), worker.HTTP))) }))
				}

				c.killAll()
				c.Use(now)
				must.OK(t, c.Start(bounded(t)))
				c.lead(master)
				c.await([]string{"ufs", "ls"}, "/data", "/later")
				c.wantFiles(want)
			})
		}
	}
}

// TestRemountOverTheReleaseIsRefused leaves the mount running, with a file that is being written.
func TestRemountOverTheReleaseIsRefused(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Fuse)
	c, dir := startPlain(t, harness.Config{Binary: binaryOf(t, testenv.FourthRelease), Masters: 1, Workers: 1}), t.TempDir()
	c.bind("/out", "file://"+dir, "write=through")
	c.addMount()
	f, err := os.Create(c.path("out/f"))
	must.OK(t, err)
	defer f.Close()
	_, err = f.WriteString("before,")
	must.OK(t, err)

	_, err = harness.Run(bounded(t), process.Program{Binary: os.Getenv(binaryEnv)}, "remount", c.mount.MountPoint)
	for _, part := range []string{"the mount speaks protocol 1", fmt.Sprint("the new binary protocol ", protocol.Number), "unmount it"} {
		if !strings.Contains(fmt.Sprint(err), part) {
			t.Errorf("it does not say %q: %v", part, err)
		}
	}
	_, err = f.WriteString("after")
	must.OK(t, errors.Join(err, f.Close()))
	if got, err := os.ReadFile(filepath.Join(dir, "f")); string(got) != "before,after" {
		t.Errorf("the file has %q: %v", got, err)
	}
}
