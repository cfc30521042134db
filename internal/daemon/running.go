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

// Holder returns the PID of the last process that has locked a directory; 0 if its lock file names none.
func Holder(dir string) (pid int, _ error) {
	text, err := os.ReadFile(filepath.Join(dir, LockFile))
	pid, _ = strconv.Atoi(strings.TrimSpace(string(text))) // a full disk leaves the file empty
	return pid, err
}

// Running returns the addresses of the process that uses a data directory. It returns nil
// if that process has ended, or the directory cannot be read.
func Running(dir string) Addresses {
	// Trying the lock itself could make a process fail that starts at this moment.
	pid, err := Holder(dir)
	if err != nil || pid > 0 && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
		return nil
	}
	var all Addresses
	if b, err := os.ReadFile(filepath.Join(dir, AddressesFile)); err != nil || json.Unmarshal(b, &all) != nil {
		return nil
	}
	return all
}
