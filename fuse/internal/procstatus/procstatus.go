// Package procstatus reads process IDs from /proc/PID/status.
package procstatus

import (
	"fmt"
	"os"
	"strconv"
	"strings"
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
