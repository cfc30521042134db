package testenv

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The probes of this file ask the kernel by system calls of their own. They share no
// code with the product, so a fault of the product cannot look like a missing feature.

// withTempFile runs a probe on a synced file of one page, where t.TempDir puts files.
func withTempFile(probe func(fd int) error) error {
	f, err := os.CreateTemp("", "millrace-probe-")
	if err != nil {
		return err
	}
	if _, err = f.Write(make([]byte, os.Getpagesize())); err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = probe(int(f.Fd()))
	}
	return errors.Join(err, f.Close(), os.Remove(f.Name()))
}

func probeLease(fd int) error {
	_, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_WRLCK)
	if errors.Is(err, unix.EAGAIN) { // there are leases, and a virus scanner has the file open
		return nil
	}
	return os.NewSyscallError("F_SETLEASE", err)
}

func probeFallocate(fd int) error {
	return os.NewSyscallError("fallocate", unix.Fallocate(fd, 0, 0, 1<<16))
}

func probePageCache(fd int) error {
	// EAGAIN is an answer too: the page was reclaimed.
	if _, err := unix.Preadv2(fd, [][]byte{{0}}, 0, unix.RWF_NOWAIT); err != nil && !errors.Is(err, unix.EAGAIN) {
		return os.NewSyscallError("preadv2 with RWF_NOWAIT", err)
	}
	var st unix.Statfs_t
	if err := unix.Fstatfs(fd, &st); err != nil {
		return os.NewSyscallError("fstatfs", err)
	}
	if st.Type == unix.TMPFS_MAGIC {
		return fmt.Errorf("%s is on a tmpfs, whose pages stay in memory", os.TempDir())
	}
	return os.NewSyscallError("cachestat", unix.Cachestat(uint(fd), &unix.CachestatRange{}, &unix.Cachestat_t{}, 0))
}

// probePassthrough mounts a FUSE file system, answers its INIT, and registers fd as a
// backing file. The numbers are those of linux/fuse.h.
func probePassthrough(fd int) error {
	const (
		inHeader, outHeader, initOut = 40, 16, 64 // sizes
		initExt                      = 1 << 30    // in flags
		passthrough                  = 1 << 5     // in flags2
		backingOpen                  = 0x4010e501 // FUSE_DEV_IOC_BACKING_OPEN
	)
	dev, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("open /dev/fuse", err)
	}
	defer func() { _ = unix.Close(dev) }()
	dir, err := os.MkdirTemp("", "millrace-probe-")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(dir) }()
	if err := unix.Mount("probe", dir, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", dev)); err != nil {
		return os.NewSyscallError("mount", err)
	}
	defer func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }()

	order, request := binary.NativeEndian, make([]byte, 1<<16)
	if _, err := unix.Read(dev, request); err != nil {
		return os.NewSyscallError("read INIT", err)
	}
	if order.Uint32(request[inHeader+16:])&passthrough == 0 {
		return errors.New("the kernel does not offer it")
	}
	reply := make([]byte, outHeader+initOut)
	order.PutUint32(reply, uint32(len(reply)))
	copy(reply[8:16], request[8:])                     // the request's number
	copy(reply[outHeader:], request[inHeader:][:8])    // the protocol's version
	order.PutUint32(reply[outHeader+12:], initExt)     // flags
	order.PutUint32(reply[outHeader+32:], passthrough) // flags2
	order.PutUint32(reply[outHeader+36:], 1)           // max_stack_depth
	if _, err := unix.Write(dev, reply); err != nil {
		return os.NewSyscallError("answer INIT", err)
	}
	backing := [4]int32{int32(fd)}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(dev), backingOpen, uintptr(unsafe.Pointer(&backing))); errno != 0 {
		return os.NewSyscallError("register a backing file", errno)
	}
	return nil
}
