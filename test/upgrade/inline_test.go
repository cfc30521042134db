package upgrade

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"millrace/internal/must"
	"millrace/internal/session"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

// TestInlineBytesBesideTheThirdRelease has none while a worker of that release runs, which could not read them.
// Its mounts and commands can.
func TestInlineBytesBesideTheThirdRelease(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Fuse)
	u := start(t, testenv.ThirdRelease, harness.Config{Workers: 2, WorkerTOML: fmt.Sprintf("durable_dir = %q", durableDir(t))})
	for _, p := range append(u.Masters(), u.Workers()[0]) {
		u.replace(p, u.now)
	}
	u.run(u.now, "ufs", "add", "/scratch", "native:", "--ufs-opt", "copies=1")
	u.run(u.now, "status", "--wait", waitTimeout.String())
	old, now := u.addMount(u.released), u.addMount(u.now)
	files := 0
	isInline := func(writer *harness.Process) bool { // and was so while all have read it
		files++
		path := fmt.Sprint("/scratch/", files)
		must.OK(t, os.WriteFile(writer.MountPoint+path, []byte(path), 0o644))
		for _, m := range []*harness.Process{old, now} {
			if got, err := os.ReadFile(m.MountPoint + path); string(got) != path {
				t.Fatalf("%s reads %q from %s: %v", m.Name, got, path, err)
			}
		}
		if got := u.run(u.released, "cat", path); got != path {
			t.Fatalf("cat reads %q from %s", got, path)
		}
		return strings.Contains(u.run(u.now, "stat", path), "on the masters")
	}
	for began := time.Now(); time.Since(began) < 4*session.RenewEvery; {
		if isInline(now) {
			t.Fatal("a file is inline beside an old worker")
		}
	}
	u.replace(u.Workers()[1], u.now)
	must.Eventually(t, "a file is inline", func() bool { return isInline(now) })
	must.Eventually(t, "a file of the old mount is inline", func() bool { return isInline(old) })
}
