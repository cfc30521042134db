package e2e_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/child"
)

// mapperEnv makes the test binary a mapper.
const mapperEnv = "MILLRACE_E2E_MAPPER"

// mapper is a process that reads open files of this one through mappings, one at a time.
//
// The test cannot do that itself. When a page could not be read, the kernel tries again and
// holds the lock of the address space meanwhile. That stops the process at its next mmap, and
// with it the proxy before the S3 server, for which the page waits.
type mapper struct{ conn *net.UnixConn }

// mapRequest comes with two descriptors: the file, and one in memory for the bytes. The
// answer is an errno, or 0.
type mapRequest struct {
	Size int64 `json:"size"`
	Off  int64 `json:"off"`
	End  int64 `json:"end"`
}

func startMapper(t *testing.T) *mapper {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "mapper"), os.NewFile(uintptr(pair[1]), "test")
	defer ours.Close()
	defer theirs.Close()
	cmd := exec.CommandContext(t.Context(), exe)
	cmd.Env = append(os.Environ(), mapperEnv+"=1")
	cmd.Stdin, cmd.Stderr = theirs, os.Stderr
	p, err := child.Start(cmd)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	conn, err := net.FileConn(ours)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return &mapper{conn.(*net.UnixConn)}
}

// readAt fills p from a file of that size. A page that cannot be had is ESTALE.
func (m *mapper) readAt(file *os.File, size int64, p []byte, off int64) error {
	end := off + int64(len(p))
	fd, err := unix.MemfdCreate("fsx", unix.MFD_CLOEXEC)
	if err != nil {
		return err
	}
	memory := os.NewFile(uintptr(fd), "fsx")
	defer memory.Close()
	request, err := json.Marshal(mapRequest{size, off, end})
	if err != nil {
		return err
	}
	if _, _, err := m.conn.WriteMsgUnix(request, unix.UnixRights(int(file.Fd()), fd), nil); err != nil {
		return err
	}
	var answer [1]byte
	if _, err := m.conn.Read(answer[:]); err != nil {
		return fmt.Errorf("the mapper's answer: %w", err)
	}
	if errno := unix.Errno(answer[0]); errno != 0 {
		err = errno
		if errno == unix.EFAULT {
			err = errors.Join(errno, unix.ESTALE)
		}
		return fmt.Errorf("a mapping, at [%d,%d): %w", off, end, err)
	}
	_, err = memory.ReadAt(p, 0)
	return err
}

// serveMappings is the mapper's program. Its standard input is the socket.
func serveMappings() error {
	text, rights := make([]byte, 256), make([]byte, unix.CmsgSpace(8))
	for {
		n, k, _, _, err := unix.Recvmsg(0, text, rights, 0)
		if err != nil || n == 0 {
			return err
		}
		var r mapRequest
		if err := json.Unmarshal(text[:n], &r); err != nil {
			return err
		}
		messages, err := unix.ParseSocketControlMessage(rights[:k])
		if err != nil {
			return err
		}
		fds, err := unix.ParseUnixRights(&messages[0])
		if err != nil {
			return err
		}
		var errno unix.Errno
		if err := r.copy(os.NewFile(uintptr(fds[0]), "file"), os.NewFile(uintptr(fds[1]), "memory")); err != nil && !errors.As(err, &errno) {
			return err
		}
		if _, err := unix.Write(0, []byte{byte(errno)}); err != nil {
			return err
		}
	}
}

// copy has the kernel copy from the mapping, so that a page that it cannot get is EFAULT and
// no signal. It closes both files.
func (r mapRequest) copy(file, memory *os.File) error {
	defer file.Close()
	defer memory.Close()
	m, err := unix.Mmap(int(file.Fd()), 0, int(r.Size), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	_, err = memory.WriteAt(m[r.Off:r.End], 0)
	return errors.Join(err, unix.Munmap(m))
}
