package child

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// IsStuck reports whether a process is ending, and the threads that it has left are in uninterruptible system calls.
func IsStuck(pid int) bool {
	if first := fmt.Sprintf("/proc/%d/stat", pid); !hasEnded(first) && !isStuck(first) {
		return false
	}
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid)) // the pattern is well-formed
	threads = slices.DeleteFunc(threads, hasEnded)
	return len(threads) > 0 && len(slices.DeleteFunc(threads, isStuck)) == 0
}

// statOf returns the fields from the state on; none if the thread is gone. They follow the program's name, which is
// in parentheses and may hold any.
func statOf(name string) []string {
	stat, _ := os.ReadFile(name)
	return strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
}

func hasEnded(name string) bool {
	fields := statOf(name)
	return len(fields) == 0 || fields[0] == "Z"
}

func isStuck(name string) bool {
	const pendingSignals = 28
	fields := statOf(name)
	if len(fields) <= pendingSignals || fields[0] != "D" {
		return false
	}
	pending, _ := strconv.ParseUint(fields[pendingSignals], 10, 64)
	return pending&(1<<(syscall.SIGKILL-1)) != 0
}

// Serving returns the child in which a supervisor runs its command line, or else the process itself.
func Serving(pid int) int {
	arguments := func(pid any) string {
		line, _ := os.ReadFile(fmt.Sprintf("/proc/%v/cmdline", pid))
		_, rest, _ := strings.Cut(string(line), "\x00")
		return rest
	}
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid)) // the pattern is well-formed
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for one := range strings.FieldsSeq(string(children)) {
			if id, _ := strconv.Atoi(one); arguments(one) != "" && arguments(one) == arguments(pid) {
				return id
			}
		}
	}
	return pid
}
