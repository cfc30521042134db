package upgrade

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
	"millrace/test/opener"
)

// TestLocksNeedAllMastersUpgraded upgrades the masters of the second release under two mounts of this
// build and one of the release. Calls are retried for an hour, so one that waits for that fails the test.
func TestLocksNeedAllMastersUpgraded(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Released)
	testenv.Require(t, testenv.Fuse)
	released, err := testenv.SecondRelease.Binary(t.Context())
	must.OK(t, err)
	c, err := harness.New(harness.Config{
		Binary: released, Dir: t.TempDir(), Masters: 3, Workers: 1, Cache: "256MiB", Env: []string{"MILLRACE_CLIENT_RETRY_FOR=1h"},
	})
	must.OK(t, err)
	c.EndWith(t)
	must.OK(t, c.Start(bounded(t)))
	u := &trip{Cluster: c, t: t, released: released, now: os.Getenv(binaryEnv)}
	u.run(released, bindWritable(t.TempDir())...)
	u.run(released, "status", "--wait", waitTimeout.String())
	a, b, old := u.addMount(u.now), u.addMount(u.now), u.addMount(released)
	local := func() {
		t.Helper()
		u.excludes(a, a, true)
		u.excludes(a, b, false)
		if u.usesLocks() {
			t.Fatal("the feature is recorded")
		}
		u.refused(u.now, []string{"locks"}, "version", "upgrade")
	}

	local()
	if log, _ := os.ReadFile(a.LogFile()); !strings.Contains(string(log), "only within this mount") {
		t.Errorf("the mount does not say so:\n%s", log)
	}
	masters := c.Masters()
	u.replace(masters[0], u.now)
	for _, leader := range masters[:2] {
		u.lead(leader)
		local()
	}
	u.replace(masters[1], u.now)
	u.replace(masters[2], u.now)
	u.lead(masters[0])
	must.Eventually(t, "the feature is recorded", func() bool { // when the leader has heard from the others
		u.excludes(a, a, true)
		return u.usesLocks()
	})
	u.excludes(a, b, true)
	u.excludes(old, old, true)
	u.excludes(a, old, false)
}

func (u *trip) addMount(binary string) *harness.Process {
	u.t.Helper()
	m, err := u.AddMount()
	must.OK(u.t, err)
	m.Use(binary)
	must.OK(u.t, m.Start())
	must.OK(u.t, m.Ready(bounded(u.t)))
	return m
}

func (u *trip) usesLocks() bool {
	u.t.Helper()
	cl, err := u.Client(u.t.Context(), nil)
	must.OK(u.t, err)
	defer cl.Close()
	st, err := cl.Status(bounded(u.t))
	must.OK(u.t, err)
	return slices.ContainsFunc(st.Features, func(f client.UsedFeature) bool { return f.Name == "locks" })
}

// excludes checks whether locks of both kinds in one mount keep out a program in the other. The holder
// of a lock writes, and the next one reads that.
func (u *trip) excludes(one, other *harness.Process, want bool) {
	u.t.Helper()
	for _, kind := range opener.Kinds() {
		name := "/out/" + rand.Text()
		u.run(u.now, "put", u.Masters()[0].ConfigFile(), name)
		first, second := u.open(one.MountPoint+name), u.open(other.MountPoint+name)
		must.OK(u.t, first.Lock(kind, unix.LOCK_EX))
		found, err := second.Fcntl(unix.F_GETLK, unix.Flock_t{Type: unix.F_WRLCK})
		must.OK(u.t, err)
		err = second.Lock(kind, unix.LOCK_EX|unix.LOCK_NB)
		if want && !errors.Is(err, unix.EAGAIN) || !want && err != nil || (found.Type == unix.F_WRLCK) != (want && kind == opener.Fcntl) {
			u.t.Fatalf("%s in %s: %s finds %+v, and gets %v", kind, one.Name, other.Name, found, err)
		}
		must.OK(u.t, errors.Join(first.Pwrite([]byte("text"), 0), first.Close(), second.Lock(kind, unix.LOCK_EX)))
		if got, err := second.ReadAll(); want && !strings.HasPrefix(string(got), "text") {
			u.t.Errorf("%s: the next holder reads %q (%v)", kind, got, err)
		}
		must.OK(u.t, second.Close())
	}
}

// open opens a file in a program of its own, whose calls fail if it lives for too long.
func (u *trip) open(path string) opener.File {
	u.t.Helper()
	p, err := opener.Start(u.t.Context())
	must.OK(u.t, err)
	context.AfterFunc(bounded(u.t), func() { _ = p.Close() })
	must.Eventually(u.t, "the mount sees "+path, func() bool { return unix.Access(path, unix.F_OK) == nil })
	f, err := p.Open(path, os.O_RDWR)
	must.OK(u.t, err)
	return f
}
