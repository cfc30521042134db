package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

const salvagedSize = 300 << 10

// doomed is a closed cluster that is about to lose masters. Its user ann may read /kept,
// which is cached.
type doomed struct {
	*Cluster

	cl     *client.Client // lives through it all
	ann    string
	stores string
}

func startDoomed(t *testing.T) *doomed {
	t.Helper()
	d := &doomed{stores: t.TempDir()}
	for _, at := range []string{"/kept", "/lost", "/new"} {
		must.OK(t, os.Mkdir(d.stores+at, 0o700))
		must.OK(t, os.WriteFile(d.stores+at+"/f", content("f", salvagedSize), 0o600))
	}
	d.Cluster = start(t, 3, 1, func(cfg *Config) { cfg.Secure, cfg.LocalRoots = true, []string{d.stores} })
	var err error
	d.cl, err = d.Client(t.Context(), func(cfg *client.Config) { cfg.ShortCircuit = false })
	must.OK(t, err)
	t.Cleanup(func() { _ = d.cl.Close() })
	d.bind(t, "/kept")
	d.run(t, "access", "grant", "ann", "read", "/kept")
	d.ann, err = d.User(t.Context(), "ann")
	must.OK(t, err)
	return d
}

// bind binds an under-store, loads and reads its file f, and returns the mount's ID.
func (d *doomed) bind(t *testing.T, at string) uint64 {
	t.Helper()
	m, err := d.cl.AddUFS(t.Context(), at, "file://"+d.stores+at, map[string]string{"freshness": "never"})
	must.OK(t, err)
	d.awaitServing(t)
	d.run(t, "load", at) // which waits until a new file may be cached
	must.OK(t, readWhole(t.Context(), d.cl, at+"/f", salvagedSize))
	return m.ID
}

// offline runs `millrace masters args...` as on a master's host.
func (d *doomed) offline(t *testing.T, p *Process, args ...string) (string, error) {
	t.Helper()
	return d.RunAs(t.Context(), p.SecurityDir(), slices.Concat([]string{"masters", "--config", p.ConfigFile()}, args)...)
}

func (d *doomed) refuses(t *testing.T, why string, p *Process, args ...string) string {
	t.Helper()
	out, err := d.offline(t, p, args...)
	if err == nil || !strings.Contains(err.Error(), why) {
		t.Fatalf("masters %v = %v, want a refusal with %q", args, err, why)
	}
	return out
}

// refound runs restore or recover, and starts the master.
func (d *doomed) refound(t *testing.T, p *Process, args ...string) {
	t.Helper()
	_, err := d.offline(t, p, args...)
	must.OK(t, err)
	must.OK(t, p.Start())
	must.OK(t, p.Ready(bounded(t)))
	d.awaitServing(t)
}

// regrow adds the other masters with empty disks, and has one of them lead.
func (d *doomed) regrow(t *testing.T, first *Process) {
	t.Helper()
	for _, p := range d.Followers(first) {
		must.OK(t, p.Wipe())
		must.OK(t, p.Start())
	}
	for _, p := range d.Followers(first) {
		must.OK(t, d.Rejoin(bounded(t), p))
	}
	must.OK(t, first.Terminate(waitTimeout))
	d.leader(t)
}

// checkKept checks ann's token and grant, and that her file comes from the cache.
func (d *doomed) checkKept(t *testing.T) {
	t.Helper()
	_, err := d.cl.Stat(t.Context(), "/kept/f", client.StatOptions{})
	must.OK(t, err)
	must.OK(t, os.Remove(d.stores+"/kept/f"))
	got, err := d.RunAs(t.Context(), d.ann, "cat", "/kept/f")
	if err != nil || got != string(content("f", salvagedSize)) {
		t.Errorf("ann read %d bytes: %v", len(got), err)
	}
	if _, err := d.RunAs(t.Context(), d.ann, "cat", "/new/f"); err == nil || !strings.Contains(err.Error(), "may not") {
		t.Errorf("ann reads what she was not granted: %v", err)
	}
}

// awaitRule waits until the worker has a rule for /lost, or none.
func (d *doomed) awaitRule(t *testing.T, want bool) {
	t.Helper()
	must.OK(t, harness.Until(bounded(t), func() error {
		b, err := os.ReadFile(filepath.Join(d.Workers()[0].DataDir(), "rules.json"))
		if err == nil && strings.Contains(string(b), "pin") != want {
			err = fmt.Errorf("the worker's rules are %s", b)
		}
		return err
	}))
}

// TestRestoreAfterAllMastersAreLost goes back to a backup under a worker, a mount and a
// client that have seen a later state.
func TestRestoreAfterAllMastersAreLost(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Fuse)
	d, file := startDoomed(t), filepath.Join(t.TempDir(), "backup")
	mount, err := d.AddMount()
	must.OK(t, err)
	must.OK(t, mount.Start())
	must.OK(t, mount.Ready(bounded(t)))
	load := client.Load{Paths: []string{"/kept/f"}, Every: "0 0 29 2 *"}
	for i := range 1100 { // so many that the list and the failures are files
		load.Paths = append(load.Paths, fmt.Sprint("/kept/absent-", i))
	}
	job, err := d.cl.StartLoad(t.Context(), load)
	must.OK(t, err)
	for _, err := range d.cl.WatchJob(bounded(t), job) {
		must.OK(t, err)
	}
	failed := d.run(t, "jobs", "show", "--failed", job)

	if _, err := d.RunAs(t.Context(), d.ann, "masters", "backup", file); err == nil {
		t.Error("a reader got a backup")
	}
	if left, _ := os.ReadDir(filepath.Dir(file)); len(left) > 0 {
		t.Errorf("a backup that failed left %v", left)
	}
	d.run(t, "masters", "backup", file)
	if info, err := os.Stat(file); err != nil || info.Mode() != 0o600 {
		t.Fatalf("the backup is %v: %v", info, err)
	}
	var audit []byte
	for _, p := range d.Masters() {
		b, _ := os.ReadFile(filepath.Join(p.DataDir(), "audit.log"))
		audit = append(audit, b...)
	}
	if strings.Count(string(audit), `"Backup"`) < 2 {
		t.Errorf("the audit log lacks the backup or its refusal:\n%s", audit)
	}

	lost := d.bind(t, "/lost")
	d.run(t, "pin", "/lost")
	d.run(t, "sync", "/lost")
	d.awaitRule(t, true)
	_, err = os.Stat(mount.MountPoint + "/lost/f")
	must.OK(t, err)

	first := d.Masters()[1]
	d.refuses(t, "in use", first, "restore", file)
	for _, p := range d.Masters() {
		p.Kill()
	}
	d.refuses(t, "holds the state", first, "restore", file)
	must.OK(t, first.Wipe())
	d.refound(t, first, "restore", file)

	if got := d.run(t, "jobs", "show", "--failed", job); got != failed || !strings.Contains(got, "absent-1099") {
		t.Errorf("the job's failures are %d bytes, and were %d", len(got), len(failed))
	}
	if lists, _ := filepath.Glob(filepath.Join(first.DataDir(), "jobs", "list.*")); len(lists) != 1 {
		t.Errorf("the schedule's list is %v", lists)
	}
	d.awaitRule(t, false)
	must.OK(t, harness.Until(bounded(t), func() error {
		if _, err := os.Stat(mount.MountPoint + "/lost/f"); !errors.Is(err, fs.ErrNotExist) {
			return errors.Join(errors.New("the mount still knows an under-store that was lost"), err)
		}
		return nil
	}))
	if id := d.bind(t, "/new"); id <= lost {
		t.Errorf("a new under-store has the ID %d, and a lost one had %d", id, lost)
	}
	_, err = os.ReadFile(mount.MountPoint + "/new/f")
	must.OK(t, err)
	d.regrow(t, first)
	worker := d.Workers()[0]
	must.OK(t, worker.Terminate(waitTimeout))
	must.OK(t, worker.Start())
	must.OK(t, worker.Ready(bounded(t)))
	d.checkKept(t)
}

// TestRecoverFromOneSurvivor goes on from a master that missed the last changes. The two
// others return after all.
func TestRecoverFromOneSurvivor(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	d := startDoomed(t)
	survivor := d.leader(t)
	d.refuses(t, "in use", survivor, "recover", "--yes")
	must.OK(t, survivor.Terminate(waitTimeout))
	lost := d.bind(t, "/lost")
	d.refuses(t, "has a leader", survivor, "recover", "--yes")
	for _, p := range d.Followers(survivor) {
		p.Kill()
	}
	said := d.refuses(t, "--yes", survivor, "recover")
	if again := d.refuses(t, "--yes", survivor, "recover"); again != said || !strings.Contains(said, "revoked") {
		t.Errorf("recover said\n%s\nand then\n%s", said, again)
	}
	d.refound(t, survivor, "recover", "--yes")

	for _, p := range d.Followers(survivor) {
		must.OK(t, p.Start())
	}
	for _, p := range d.Followers(survivor) {
		must.OK(t, harness.Until(bounded(t), func() error {
			if p.Running() || !strings.Contains(p.LogTail(), "its group was replaced") {
				return fmt.Errorf("%s has not ended as one of the old group", p.Name)
			}
			return nil
		}))
	}
	if id := d.bind(t, "/new"); id <= lost {
		t.Errorf("a new under-store has the ID %d, and a lost one had %d", id, lost)
	}
	d.regrow(t, survivor)
	d.checkKept(t)
}
