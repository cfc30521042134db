package e2e_test

import (
	"net/http"
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/testenv"
)

// TestLastCloseTellsOfFailure: whoever wrote, the last close of a file that the under-store
// refuses is an error.
func TestLastCloseTellsOfFailure(t *testing.T) {
	t.Parallel()
	testenv.RequireCommand(t, "python3", "--version")
	top := newSite(t, "s3")
	top.sh(`echo old > old`)
	top.s3.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if r.Method == http.MethodPut {
			return testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"}
		}
		return testenv.Fault{}
	})
	// Empty files are made by a process of their own: the children of other tests would
	// inherit the descriptors for a moment.
	const refused = `
try: os.close(fd)
except PermissionError: pass
else: raise SystemExit("close succeeded")`
	for name, run := range map[string]func(*site){
		"a child wrote": func(s *site) {
			f := s.create("child", "")
			child := exec.CommandContext(s.t.Context(), "bash", "-c", "echo text")
			child.Stdout = f
			s.ok(child.Run())
			copied, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
			s.ok(err)
			s.fails(unix.Close(copied), unix.EACCES)
			s.fails(f.Sync(), unix.EACCES)
			s.fails(f.Close(), unix.EACCES)
		},
		"another descriptor wrote": func(s *site) {
			f := s.open("old", os.O_WRONLY, "")
			s.sh(`echo more >> old`)
			s.fails(f.Close(), unix.EACCES)
			s.has("old", "old\n")
		},
		"the thread that made it has ended": func(s *site) {
			s.sh(`python3 -c "$1"`, `import os, concurrent.futures as c
with c.ThreadPoolExecutor() as pool: fd, thread = pool.submit(lambda: (os.open("thread", os.O_WRONLY | os.O_CREAT), os.readlink("/proc/thread-self"))).result()
while os.path.exists("/proc/" + thread): os.sched_yield()`+refused)
		},
		"another descriptor made it": func(s *site) {
			s.sh(`python3 -c "$1"`, `import os
first, fd = os.open("twice", os.O_WRONLY | os.O_CREAT), os.open("twice", os.O_WRONLY)
os.close(first)`+refused)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := *top
			s.t = t
			run(&s)
		})
	}
}
