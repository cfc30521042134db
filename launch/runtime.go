package launch

import (
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// timerSlack is by how much the kernel may let the sleeps of a mount or worker run late.
	timerSlack = time.Millisecond
	// diskProcs is how many threads of a worker may wait for disks before they keep others from running.
	diskProcs = 4
)

// relaxTimers is for a process whose threads block in system calls for each request. Go's monitor thread
// then polls every 20 µs, to take their shares of GOMAXPROCS away. That was a tenth of the machine's CPU
// time for small remote reads. With timerSlack it is slow to do so, and the process needs spare shares.
func relaxTimers() {
	_, _, _ = syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(timerSlack), 0) // fails with cgo
}

// relaxWorker is relaxTimers with those shares, unless the user has set GOMAXPROCS. A mount adds its own.
func relaxWorker(environ Environ) {
	if environ.Get("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + diskProcs)
		relaxTimers()
	}
}
