package upgrade

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/launch/process"
	"millrace/test/harness"
)

// TestLeasesBesideTheThirdRelease has a mount and a worker of that release, which know no leases, change what a
// mount of this build has cached under them.
func TestLeasesBesideTheThirdRelease(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Fuse)
	u := start(t, testenv.ThirdRelease, harness.Config{Workers: 1, WorkerTOML: fmt.Sprintf("durable_dir = %q", durableDir(t))})
	for _, m := range u.Masters() {
		u.replace(m, u.now)
	}
	u.lead(u.Masters()[0])
	u.run(u.now, "ufs", "add", "/scratch", "native:")
	u.run(u.now, "status", "--wait", waitTimeout.String())
	old, now := u.addMount(u.released), u.addMount(u.now)
	lookups := func() float64 {
		n, err := u.Masters()[0].Metric(t.Context(), `millrace_master_calls_total{method="TreeService/Lookup",transport="pooled"}`)
		if !errors.Is(err, process.ErrNoMetric) {
			must.OK(t, err)
		}
		return n
	}
	write := func(dir string) error { return os.WriteFile(dir+"/f", []byte("new"), 0o644) }
	for i, c := range []struct {
		writer *harness.Process
		change func(dir string) error
		want   string
	}{
		{old, write, "new"},
		{old, func(dir string) error { return os.Remove(dir + "/f") }, ""},
		{old, func(dir string) error { return os.Rename(dir, dir+".moved") }, ""},
		{now, write, "new"}, // the worker does not say whose commit it is
	} {
		dir := func(m *harness.Process) string { return filepath.Join(m.MountPoint, "scratch", fmt.Sprint(i)) }
		shows := func(m *harness.Process, want string) {
			if got, err := os.ReadFile(dir(m) + "/f"); string(got) != want || (want == "") != os.IsNotExist(err) {
				t.Fatalf("change %d: %s shows %q (%v), want %q", i, m.Name, got, err, want)
			}
		}
		must.OK(t, os.Mkdir(dir(old), 0o755))
		must.OK(t, os.WriteFile(dir(old)+"/f", []byte("old"), 0o644))
		must.Eventually(t, "an open needs no call", func() bool {
			before := lookups()
			shows(now, "old")
			return lookups() == before
		})
		must.OK(t, c.change(dir(c.writer)))
		shows(now, c.want)
		shows(old, c.want)
	}
}
