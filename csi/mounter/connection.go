package mounter

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"
)

const fuseDevice = "/dev/fuse"

// Numbers of the FUSE protocol; see linux/fuse.h.
const (
	opForget      = 2
	opFlush       = 25
	opInterrupt   = 36
	opBatchForget = 42
	notifyResend  = 7
	replySize     = 16
	ioctlClone    = 0x8004e500
	requestRoom   = 2 << 20 // the kernel wants room for the longest write
)

// connection is a second descriptor of the connection between the kernel and a mount.
//
// The kernel fails a mount with ENOTCONN when the last such descriptor is closed. With
// this one open, requests wait when the mount's process has died. Once a new mount covers
// the dead one, they are answered with ESTALE. That makes the kernel walk the program's
// path again, which now leads into the new mount, and the program sees no error.
type connection struct {
	fd       int
	readOnly bool
	file     *os.File // owns fd after redirect
	answerer sync.WaitGroup
}

// holdConnection copies the descriptor from the process of a mount. It needs Linux 5.6.
func holdConnection(pid int, readOnly bool) (*connection, error) {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil, os.NewSyscallError("pidfd_open", err)
	}
	defer func() { _ = unix.Close(process) }()
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		name, _ := os.Readlink(filepath.Join(dir, e.Name())) // others may be closed meanwhile
		if theirs, err := strconv.Atoi(e.Name()); err == nil && name == fuseDevice {
			fd, err := unix.PidfdGetfd(process, theirs, 0)
			if err != nil {
				return nil, os.NewSyscallError("pidfd_getfd", err)
			}
			return &connection{fd: fd, readOnly: readOnly}, nil
		}
	}
	return nil, errors.New("the process does not have " + fuseDevice + " open")
}

// redirect answers in place of the dead process from now on. If it cannot, it ends the
// connection, so that nobody waits for good. It may be called again.
func (c *connection) redirect() {
	if c.file != nil {
		return
	}
	err := c.reclaim()
	if err == nil {
		err = unix.SetNonblock(c.fd, true) // so that Close ends a Read
	}
	c.file = os.NewFile(uintptr(c.fd), fuseDevice)
	c.answerer.Go(func() {
		defer c.file.Close()
		if err == nil {
			c.answer()
		}
	})
}

// reclaim has the kernel send again the requests that the process read and did not answer.
// Linux before 6.9 cannot do that. It fails these requests when their descriptor is
// closed, so the connection goes on with a clone.
func (c *connection) reclaim() error {
	if _, err := unix.Write(c.fd, reply(0, notifyResend)); err == nil {
		return nil
	}
	clone, err := unix.Open(fuseDevice, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	err = errors.Join(unix.IoctlSetPointerInt(clone, ioctlClone, c.fd), unix.Close(c.fd))
	c.fd = clone
	return err
}

func (c *connection) answer() {
	request := make([]byte, requestRoom)
	for {
		if _, err := c.file.Read(request); err != nil {
			return // closed or unmounted
		}
		op, id := binary.NativeEndian.Uint32(request[4:]), binary.NativeEndian.Uint64(request[8:])
		result := -int32(unix.ESTALE)
		switch {
		case op == opForget || op == opBatchForget || op == opInterrupt:
			continue // these take no answer
		case op == opFlush && c.readOnly:
			result = 0 // elsewhere close must fail, because written bytes may be lost
		}
		_, _ = c.file.Write(reply(id, result)) // the program may be gone
	}
}

func reply(id uint64, result int32) []byte {
	b := binary.NativeEndian.AppendUint32(nil, replySize)
	b = binary.NativeEndian.AppendUint32(b, uint32(result))
	return binary.NativeEndian.AppendUint64(b, id)
}

func (c *connection) close() {
	if c.file == nil {
		_ = unix.Close(c.fd)
		return
	}
	_ = c.file.Close()
	c.answerer.Wait()
}
