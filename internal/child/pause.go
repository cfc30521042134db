package child

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"millrace/internal/wait"
)

// pauseTimeout bounds the wait for a thread that is in a system call which no signal ends.
const pauseTimeout = time.Minute

// Pause stops a process by SIGSTOP and returns when none of its threads runs. The signal
// alone does not do that: one thread takes it when it is next scheduled, and until then the
// others go on, and may answer requests.
func Pause(pid int) error {
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		return fmt.Errorf("pause process %d: %w", pid, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), pauseTimeout)
	defer cancel()
	for !stopped(pid) {
		if wait.For(ctx, time.Millisecond) != nil {
			return fmt.Errorf("process %d still runs %v after SIGSTOP", pid, pauseTimeout)
		}
	}
	return nil
}

// stopped reports whether every thread of a process is stopped or has ended.
func stopped(pid int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid)) // the pattern is well-formed
	for _, name := range threads {
		stat, err := os.ReadFile(name)
		if err != nil {
			continue // it has ended
		}
		// The state follows the program's name, which is in parentheses and may hold any.
		state := stat[bytes.LastIndexByte(stat, ')')+1:]
		if !bytes.HasPrefix(state, []byte(" T")) && !bytes.HasPrefix(state, []byte(" Z")) {
			return false
		}
	}
	return true
}
