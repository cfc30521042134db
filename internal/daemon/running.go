package daemon

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// Running returns the addresses of the process that uses a data directory. It returns nil
// if that process has ended, or the directory cannot be read.
func Running(dir string) Addresses {
	// Trying the lock itself could make a process fail that starts at this moment.
	holder, err := os.ReadFile(filepath.Join(dir, LockFile))
	if err != nil {
		return nil
	}
	if pid, err := strconv.Atoi(strings.TrimSpace(string(holder))); err == nil && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
		return nil
	}
	var all Addresses
	if b, err := os.ReadFile(filepath.Join(dir, AddressesFile)); err != nil || json.Unmarshal(b, &all) != nil {
		return nil
	}
	return all
}
