// Package procstatus reads from /proc which process a thread belongs to, and what it is doing.
package procstatus

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"millrace/internal/wait"
)

// ID returns a field of a thread's status, such as Tgid or PPid; 0 if it has none. The error is that
// of reading the status.
func ID(thread uint32, field string) (uint32, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", thread))
	_, rest, _ := strings.Cut(string(status), "\n"+field+":\t")
	number, _, _ := strings.Cut(rest, "\n")
	id, _ := strconv.ParseUint(number, 10, 32)
	return uint32(id), err
}

// Command returns the name of a thread's program; "" if /proc does not show it.
func Command(thread uint32) string {
	name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", thread))
	return strings.TrimSuffix(string(name), "\n")
}

// Program returns a key that the processes of one command share: their name and process group. It is
// empty for a thread that /proc does not show.
func Program(thread uint32) string {
	name := Command(thread)
	if name == "" {
		return ""
	}
	group, _ := syscall.Getpgid(int(thread)) // one that has ended makes no further calls
	return name + "\n" + strconv.Itoa(group)
}

// maxSettling bounds the pause after which a thread that has sent a request is expected to sleep.
const maxSettling = time.Second

// call returns the number and the second argument of the system call in which a thread waits for the caller. That takes
// the permission to trace it.
func call(ctx context.Context, thread uint32) (number, second uint64, _ error) {
	for pause := 20 * time.Microsecond; ; pause *= 2 {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/syscall", thread))
		if err != nil {
			return 0, 0, err
		}
		var first uint64
		if _, err := fmt.Sscan(string(text), &number, &first, &second); err == nil {
			return number, second, nil
		} else if string(text) != "running\n" || pause > maxSettling || wait.For(ctx, pause) != nil {
			return 0, 0, fmt.Errorf("thread %d does not wait in a system call", thread)
		}
	}
}

// FcntlCommand returns the command of the fcntl(2) in which a thread waits for the caller.
func FcntlCommand(ctx context.Context, thread uint32) (int, error) {
	number, command, err := call(ctx, thread)
	if err == nil && number != syscall.SYS_FCNTL {
		err = fmt.Errorf("thread %d does not wait in fcntl", thread)
	}
	return int(int32(command)), err
}

// ChangesByDescriptor reports whether a thread that waits for a change of attributes has named the file by a descriptor.
func ChangesByDescriptor(ctx context.Context, thread uint32) (bool, error) {
	number, path, err := call(ctx, thread)
	switch number {
	case syscall.SYS_FCHMOD, syscall.SYS_FCHOWN, syscall.SYS_FSETXATTR, syscall.SYS_FREMOVEXATTR, syscall.SYS_FTRUNCATE:
		return true, err
	default:
		return number == syscall.SYS_UTIMENSAT && path == 0, err
	}
}
