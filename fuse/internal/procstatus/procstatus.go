// Package procstatus reads from /proc which process a thread belongs to.
package procstatus

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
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

// Program returns a key that the processes of one command share: their name and process group. It is
// empty for a thread that /proc does not show.
func Program(thread uint32) string {
	name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", thread))
	if err != nil {
		return ""
	}
	group, _ := syscall.Getpgid(int(thread)) // one that has ended makes no further calls
	return string(name) + strconv.Itoa(group)
}
