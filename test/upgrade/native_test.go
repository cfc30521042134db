package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

func durableDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/var/tmp", "millrace") //nolint:usetesting // t.TempDir may be a tmpfs, which is refused
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, os.RemoveAll(dir)) })
	return dir
}

// TestNativeNeedsAllUpgraded: a native under-store is refused while a master or a worker of the
// second release runs. Afterwards that release's commands use it too.
func TestNativeNeedsAllUpgraded(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Released)
	released, err := testenv.SecondRelease.Binary(t.Context())
	must.OK(t, err)
	segments := durableDir(t)
	c, err := harness.New(harness.Config{Binary: released, Dir: t.TempDir(), Masters: 1, Workers: 1, Cache: "64MiB"})
	must.OK(t, err)
	c.EndWith(t)
	must.OK(t, c.Start(bounded(t)))
	u, add := &trip{Cluster: c, t: t, now: os.Getenv(binaryEnv)}, []string{"ufs", "add", "/scratch", "native:"}
	master, worker := c.Masters()[0], c.Workers()[0]

	u.refused(u.now, add, "earlier version", "upgrade")
	u.replace(master, u.now)
	u.refused(u.now, add, "feature native", "worker ", "upgrade")
	worker.Setenv("MILLRACE_WORKER_DURABLE_DIR=" + segments)
	u.replace(worker, u.now)
	u.run(u.now, add...)
	u.run(u.now, "status", "--wait", waitTimeout.String())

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

// TestThreeCopiesAfterAnUpgrade upgrades a cluster of the second release under readers, and gives it
// a third worker. That one alone then serves what was written, to clients of both builds.
func TestThreeCopiesAfterAnUpgrade(t *testing.T) {
	testmode.Long(t)
	segments := durableDir(t)
	u := begin(t, testenv.SecondRelease)
	for _, p := range u.Masters() {
		u.replaceMaster(p, u.now)
	}
	added, err := u.AddWorker()
	must.OK(t, err)
	for _, p := range u.Workers() {
		p.Setenv("MILLRACE_WORKER_DURABLE_DIR="+filepath.Join(segments, p.Name), "MILLRACE_WORKER_FAILURE_DOMAIN="+p.Name)
	}
	added.Use(u.now)
	must.OK(t, added.Start())
	must.OK(t, added.Ready(bounded(t)))
	for _, p := range u.Workers()[:2] {
		u.replace(p, u.now)
		u.readers.more()
	}
	u.run(u.now, "ufs", "add", "/scratch", "native:")
	u.run(u.now, "status", "--wait", waitTimeout.String())

	const size = 700 << 10
	var paths []string
	for i, writer := range []string{u.now, u.released} {
		name := fmt.Sprintf("f%02d.bin", i)
		paths = append(paths, "/scratch/"+name)
		u.run(writer, "put", filepath.Join(u.source, name), paths[i])
	}
	leader, err := u.Leader(bounded(t))
	must.OK(t, err)
	must.OK(t, harness.Until(bounded(t), func() error {
		stored, err := leader.Metric(t.Context(), "millrace_master_native_stored_bytes")
		if err == nil && stored < 3*2*size {
			err = fmt.Errorf("the workers store %.0f bytes", stored)
		}
		return err
	}))
	u.run(u.now, "free", "/scratch")
	for _, p := range u.Workers()[:2] {
		must.OK(t, p.Terminate(waitTimeout))
	}
	for _, r := range u.readers.all { // the mount is the release's still
		for _, path := range paths {
			must.OK(t, r.check(bounded(t), path, size))
		}
	}
	must.OK(t, u.readers.failure())
}

// TestACLsNeedAllUpgraded: the removal of an ACL, which every cp -p asks for, does not need the feature.
func TestACLsNeedAllUpgraded(t *testing.T) {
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
	u := &trip{Cluster: c, t: t, now: os.Getenv(binaryEnv)}
	u.run(released, "ufs", "add", "/scratch", "native:")
	cl, err := c.Client(t.Context(), nil)
	must.OK(t, err)
	defer cl.Close()
	set := func(text string) error {
		l, err := client.ParseACL(text)
		must.OK(t, err)
		_, err = cl.SetAttr(bounded(t), "/scratch", "", client.AttrChange{}.WithACL(l))
		return err
	}
	const shared = "user::rwx,user:1:r-x,group::---,mask::r-x,other::---"
	u.replace(c.Masters()[0], u.now)
	must.OK(t, set("user::rwx,group::r-x,other::---"))
	if err := set(shared); err == nil || !strings.Contains(err.Error(), "feature acls") {
		t.Fatalf("an ACL beside an old worker: %v", err)
	}
	u.replace(c.Masters()[0], released)
	u.run(released, "ls", "/scratch")
	u.replace(c.Masters()[0], u.now)
	u.replace(c.Workers()[0], u.now)
	must.OK(t, set(shared))
}
