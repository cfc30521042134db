package child

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"millrace/internal/wait"
)

const (
	pauseTimeout = time.Minute
	// syscallTimeout bounds the wait for a thread in a system call that no signal ends. The thread stops when
	// that returns, and a mount's invalidation may be waiting for an answer of the paused mount itself.
	syscallTimeout = 2 * time.Second
)

// Pause stops a process by SIGSTOP and returns when none of its threads runs. The signal
// alone does not do that: one thread takes it when it is next scheduled, and until then the
// others go on, and may answer requests.
func Pause(pid int) error {
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		return fmt.Errorf("pause process %d: %w", pid, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), pauseTimeout)
	defer cancel()
	for began := time.Now(); !stopped(pid, time.Since(began) > syscallTimeout); {
		if time.Since(began) > syscallTimeout {
			stopEachThread(pid)
		}
		if wait.For(ctx, time.Millisecond) != nil {
			return fmt.Errorf("process %d still runs %v after SIGSTOP", pid, pauseTimeout)
		}
	}
	return nil
}

// stopEachThread is for a process whose signal was given to a thread in such a system call, and so stops none.
func stopEachThread(pid int) {
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	for _, thread := range threads {
		if tid, err := strconv.Atoi(thread.Name()); err == nil {
			_ = syscall.Tgkill(pid, tid, syscall.SIGSTOP) // it may have ended
		}
	}
}

// stopped reports whether every thread of a process is stopped or has ended. With orBlocked, some
// may be in an uninterruptible system call.
func stopped(pid int, orBlocked bool) bool {
	var states []byte
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid)) // the pattern is well-formed
	for _, name := range threads {
		if fields := statOf(name); len(fields) > 0 {
			states = append(states, fields[0]...)
		}
	}
	return len(bytes.Trim(states, "TZ")) == 0 || orBlocked && bytes.ContainsRune(states, 'T') && len(bytes.Trim(states, "TZD")) == 0
}
