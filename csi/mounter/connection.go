package mounter

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"
)

const (
	fuseDevice           = "/dev/fuse"
	fuseMajor, fuseMinor = 10, 229
	ioctlClone           = 0x8004e500 // FUSE_DEV_IOC_CLONE
)

// connection is a second descriptor of the connection between the kernel and a mount.
//
// The kernel fails a mount with ENOTCONN when the last such descriptor is closed. With
// this one open, requests wait when the mount's process has died, until a standIn answers.
type connection struct {
	fd       int
	file     *os.File // owns fd once there is a standIn
	answerer sync.WaitGroup
}

// holdConnection copies the descriptor from the process of a mount. It needs Linux 5.6.
func holdConnection(pid int) (*connection, error) {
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
		var file unix.Stat_t                               // its name may be of a container that is gone
		_ = unix.Stat(filepath.Join(dir, e.Name()), &file) // others may be closed meanwhile
		if theirs, err := strconv.Atoi(e.Name()); err == nil && file.Rdev == unix.Mkdev(fuseMajor, fuseMinor) {
			fd, err := unix.PidfdGetfd(process, theirs, 0)
			if err != nil {
				return nil, os.NewSyscallError("pidfd_getfd", err)
			}
			return &connection{fd: fd}, nil
		}
	}
	return nil, errors.New("the process does not have " + fuseDevice + " open")
}

// stall makes new calls wait before they lock the dead mount's root: they must ask for
// its attributes first.
func (c *connection) stall() {
	if c.file == nil {
		_, _ = unix.Write(c.fd, forgetRootAttributes()) // a standIn copes without it
	}
}

// handTo lets a standIn answer from now on, unless one does already. If that fails, it closes the
// connection, so that no program waits forever.
func (c *connection) handTo(ctx context.Context, s *standIn) {
	if c.file != nil {
		return
	}
	err := c.reclaim()
	if err == nil {
		err = unix.SetNonblock(c.fd, true) // so that Close ends a Read
	}
	c.file = os.NewFile(uintptr(c.fd), fuseDevice)
	s.device = c.file
	c.answerer.Go(func() {
		defer c.file.Close()
		if err == nil {
			s.run(ctx)
		}
	})
}

// reclaim has the kernel send again the requests that the process read and did not answer.
// Linux before 6.9 cannot do that. It fails these requests when their descriptor is
// closed, so the connection goes on with a clone.
func (c *connection) reclaim() error {
	if _, err := unix.Write(c.fd, message(0, notifyResend, nil)); err == nil {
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

func (c *connection) close() {
	if c.file == nil {
		_ = unix.Close(c.fd)
		return
	}
	_ = c.file.Close()
	c.answerer.Wait()
}
