package e2e_test

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/testenv"
)

func TestWhichMountsWrite(t *testing.T) {
	t.Parallel()
	s := &site{t: t, local: t.TempDir()}
	s.plant("f", "old")
	s.up = newUpOf(t, "file://"+s.local, nil, true)
	s.up.Args = []string{s.up.cacheOption("1GiB")}
	s.up.start()
	refuses := func(m *site) {
		t.Helper()
		for _, err := range []error{
			os.WriteFile(m.path("f"), nil, 0o644), os.WriteFile(m.path("other"), nil, 0o644), os.Mkdir(m.path("d"), 0o755),
			os.Remove(m.path("f")), os.Rename(m.path("f"), m.path("g")), os.Chmod(m.path("f"), 0o600), os.Truncate(m.path("f"), 0),
		} {
			s.fails(err, unix.EROFS)
		}
		m.has("f", "old")
	}
	early := s.mountAgain("rw")
	refuses(early)
	s.up.run("ufs", "set", "/", "write=through")
	eventually(t, "a mount with rw follows", func() error { return os.WriteFile(early.path("early"), []byte("new"), 0o644) })
	s.ok(s.stores("early", "new"))
	refuses(s)
	refuses(s.mountAgain("ro"))
	refuses(s.mountAgain("no_open"))
}

func TestWritesReachAllHardLinks(t *testing.T) {
	t.Parallel()
	s := newSite(t, "local")
	s.plant("f", "the old one")
	s.ok(os.Link(s.local+"/f", s.local+"/second"))
	s.ok(os.WriteFile(s.path("f"), []byte("new"), 0o644))
	s.ok(s.stores("second", "new"))
	s.ok(os.Truncate(s.path("f"), 2))
	s.ok(s.stores("second", "ne"))
	s.ok(os.WriteFile(s.path("next"), []byte("other"), 0o644))
	s.ok(os.Rename(s.path("next"), s.path("f")))
	s.ok(s.stores("second", "ne"))
}

// TestMountEndsUnderWriters: what was synced stays, and no half of a file replaces it.
func TestMountEndsUnderWriters(t *testing.T) {
	t.Parallel()
	s := newSite(t, "local")
	f := s.create("killed", "synced")
	s.ok(f.Sync())
	s.write(f, longText())
	s.up.kill()
	s.fails(f.Close(), unix.ENOTCONN)
	s.up.env = append(s.up.env, "MILLRACE_FUSE_UNMOUNT_TIMEOUT=3s")
	s.up.start()
	s.has("killed", "synced")
	s.seed("old", "stopped")
	f = s.create("stopped", longText())
	s.locked("killed")
	waiter := s.lockWaiter("killed")
	s.up.stop()
	if waiter.Wait() == nil {
		t.Error("flock got a lock that was never released")
	}
	s.fails(f.Close(), unix.ENOTCONN)
	s.ok(s.stores("stopped", "old"))
	if !strings.Contains(s.up.Log(), "path=/stopped") {
		t.Error("the log does not name the file")
	}
}

// TestRequestsOfNewFiles: a small file costs one PUT, also by a shell's redirection, and
// no question about its name. An empty one is not stored behind the program's back.
func TestRequestsOfNewFiles(t *testing.T) {
	t.Parallel()
	s := newSite(t, "s3", "--ufs-opt", "attributes=strict")
	s.sh(`mkdir d; echo first > d/0`)
	s.s3.proxy.Reset()
	s.sh(`for i in {1..50}; do echo $i > d/$i; done`)
	if c := s.s3.proxy.Snapshot(); c.Put != 50 || c.List > 10 || c.Get > 0 {
		t.Errorf("50 files took %+v", c)
	}
	s.fails(os.Chmod(s.path("d/0"), 0o600), unix.EOPNOTSUPP)
	s.s3.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if r.Method == http.MethodPut {
			return testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"}
		}
		return testenv.Fault{}
	})
	s.sh(`if touch marker 2> "$T/said"; then exit 1; fi; grep 'failed to close.*Permission denied' "$T/said"`)
	s.sh(`touch "$T/marker"; if cp "$T/marker" .; then exit 1; fi; if tee marker "$T/marker" < /dev/null; then exit 1; fi`)
	s.fails(s.create("d/0", "second").Close(), unix.EACCES)
	s.lacks("marker")
	s.has("d/0", "first\n")
	s.create("d/1", "open")
	s.fails(os.Rename(s.path("d/1"), s.path("d/moved")), unix.EACCES)
	eventually(t, "a file whose rename failed to store it is as before", func() error { return s.shows("d/1", "1\n") })
}

// TestCommandsChangeOneCluster: a path below a mount is never taken for that of another cluster.
func TestCommandsChangeOneCluster(t *testing.T) {
	t.Parallel()
	here, there := newSite(t, "local"), newSite(t, "local")
	here.seed("here", "f")
	there.seed("there", "f")
	if _, err := here.up.try("rm", there.path("f")); err == nil || !strings.Contains(err.Error(), "is in a mount of the masters") {
		t.Errorf("rm below a mount of another cluster: %v", err)
	}
	here.has("f", "here")
	here.up.run("rm", here.path("f"))
	here.fails(here.stores("f", ""), os.ErrNotExist)
	there.has("f", "there")
}

// TestCommandsGoUpwardAsTheKernelDoes: ".." behind a link is not the directory of the link.
func TestCommandsGoUpwardAsTheKernelDoes(t *testing.T) {
	t.Parallel()
	s := newSite(t, "local")
	s.sh(`mkdir -p runs/7; echo top > old; echo inner > runs/old; ln -s runs/7 latest`)
	if _, err := s.up.try("rm", s.path("latest")+"/../old"); err == nil || !strings.Contains(err.Error(), "after a symbolic link") {
		t.Errorf("rm upward from a link: %v", err)
	}
	s.has("old", "top\n")
	s.up.run("rm", s.path("runs/7")+"/../old")
	s.fails(s.stores("runs/old", ""), os.ErrNotExist)
}
