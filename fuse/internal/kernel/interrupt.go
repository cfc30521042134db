package kernel

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"syscall"
)

// IsKilled reports whether a thread's request was interrupted by a fatal signal.
func IsKilled(interrupt <-chan struct{}, thread uint32) bool {
	select {
	case <-interrupt:
		return doomed(thread)
	default:
		return false
	}
}

// ExitsBySignal reports whether a thread closes its files because it was killed. The kernel does not interrupt that.
func ExitsBySignal(thread uint32) bool {
	const flagsField, exitCodeField, exiting = 9 - 3, 52 - 3, 0x4 // see proc_pid_stat(5)
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", thread))
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) <= exitCodeField {
		return false
	}
	flags, _ := strconv.Atoi(string(fields[flagsField]))
	code, _ := strconv.Atoi(string(fields[exitCodeField])) // 0 without the permission to trace it
	return flags&exiting != 0 && (syscall.WaitStatus(code).Signaled() || doomed(thread))
}
