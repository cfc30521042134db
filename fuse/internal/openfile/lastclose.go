package openfile

import (
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"millrace/fuse/internal/procstatus"
)

// A file that is left empty, such as a marker or a lock, must be in the under-store when
// close returns, like any other. But `echo hi > f` closes an empty file, too, before it
// writes by a copy of the descriptor. The requests are the same, and /proc tells the two
// apart. Where it does not, RELEASE commits a moment later.

const (
	// procTimeout bounds the look at /proc, which may wait for a process that is in
	// execve(2) and waits for this very FLUSH.
	procTimeout = time.Second
	// procBudget bounds the descriptors and threads that are looked at. Beyond it the close commits: a
	// marker that is late breaks a promise, and an empty file that is early only shows for a while.
	procBudget = 4096
)

// ProcessOf returns the process of a thread, which may end before its files are closed; 0 if
// /proc does not tell.
func ProcessOf(thread uint32) uint32 {
	pid, _ := procstatus.ID(thread, "Tgid")
	return pid
}

// IsLastClose reports whether the thread that closes h is known to belong to the process
// that emptied the file, and neither that nor its descendants have the file open any more.
func (t *Table) IsLastClose(h *Handle, ino uint64, pid uint32) bool {
	if pid == 0 || h.EmptiedBy == 0 {
		return false
	}
	last := make(chan bool, 1)
	t.req.FollowUp(func() {
		_, err := os.Stat(fmt.Sprintf("/proc/%d/task/%d", pid, h.EmptiedBy))
		s := descriptorSearch{name: path.Base(h.Ops.Path()), ino: ino, budget: procBudget}
		last <- err == nil && !s.mayFind(strconv.FormatUint(uint64(pid), 10))
	})
	timeout := time.NewTimer(procTimeout)
	defer timeout.Stop()
	select {
	case is := <-last:
		return is
	case <-timeout.C:
		return false
	}
}

// descriptorSearch looks for a descriptor that writes a file. It goes by name and inode
// number, since a process may see the mount at another place.
type descriptorSearch struct {
	name   string
	ino    uint64
	budget int
}

// mayFind reports false if neither a process nor its descendants have the file open, as far as the budget goes.
func (s *descriptorSearch) mayFind(pid string) bool {
	dir := "/proc/" + pid
	return s.some(dir+"/fd", func(fd string) bool {
		file, err := os.Readlink(fd)
		named := strings.Contains(file, "/"+s.name+" (deleted)") || path.Base(file) == s.name
		return errors.Is(err, os.ErrPermission) || named && s.mayWrite(dir+"/fdinfo/"+path.Base(fd))
	}) || s.some(dir+"/task", func(thread string) bool {
		children, err := os.ReadFile(thread + "/children")
		if err != nil { // the thread has ended, or this kernel does not tell
			_, err = os.Stat(thread)
			return err == nil
		}
		return slices.ContainsFunc(strings.Fields(string(children)), s.mayFind)
	})
}

// mayWrite reports false if a descriptor only reads, or is of another file: the source of
// a copy often has the same name. Kernels before 5.14 do not tell the inode number.
func (s *descriptorSearch) mayWrite(fdinfo string) bool {
	text, err := os.ReadFile(fdinfo)
	if err != nil {
		return !errors.Is(err, os.ErrNotExist)
	}
	for line := range strings.Lines(string(text)) {
		var n uint64
		if _, err := fmt.Sscanf(line, "flags: %o", &n); err == nil && n&syscall.O_ACCMODE == syscall.O_RDONLY {
			return false
		}
		if _, err := fmt.Sscanf(line, "ino: %d", &n); err == nil && n != s.ino {
			return false
		}
	}
	return true
}

// some reports whether an entry of a directory matches within the budget, or the directory cannot be read.
func (s *descriptorSearch) some(dir string, match func(string) bool) bool {
	// Since Linux 6.2 the size of /proc/PID/fd is the number of descriptors, so too many need not be listed.
	if info, err := os.Stat(dir); err == nil && info.Size() > int64(s.budget) {
		s.budget = -1
		return false
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return !errors.Is(err, os.ErrNotExist)
	}
	s.budget -= len(entries)
	return s.budget >= 0 && slices.ContainsFunc(entries, func(e os.DirEntry) bool { return match(dir + "/" + e.Name()) })
}
