package upgrade

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Dup returns another descriptor of a file or socket.
func Dup(c syscall.Conn) (*os.File, error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return nil, err
	}
	var copied int
	if closed := raw.Control(func(fd uintptr) { copied, err = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) }); closed != nil || err != nil {
		return nil, cmp.Or(closed, err)
	}
	return os.NewFile(uintptr(copied), "copy"), nil
}

// MemoryFile returns an empty file that is in no directory.
func MemoryFile() (*os.File, error) {
	fd, err := unix.MemfdCreate("upgrade", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	return os.NewFile(uintptr(fd), "state"), nil
}

// Reader reads a file from its start, whoever has read it before.
func Reader(f *os.File) io.Reader { return io.NewSectionReader(f, 0, math.MaxInt64) }

func pathOf(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }
