package launch

import (
	"runtime"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestRelaxWorker(t *testing.T) {
	before := runtime.GOMAXPROCS(0)
	defer runtime.GOMAXPROCS(before)
	if relaxWorker(Environ{"GOMAXPROCS=1"}); runtime.GOMAXPROCS(0) != before {
		t.Error("the user's GOMAXPROCS is not kept")
	}
	if relaxWorker(nil); runtime.GOMAXPROCS(0) != before+diskProcs {
		t.Errorf("GOMAXPROCS went from %d to %d", before, runtime.GOMAXPROCS(0))
	}
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	_, _, reset := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, 0, 0)
	if withCgo := reset == unix.ENOTSUP; !withCgo && time.Duration(slack) != timerSlack {
		t.Errorf("the timer slack is %d ns, %v", slack, err)
	}
}
