package kernel

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/internal/upgrade"
)

const (
	notifyResend = 7
	ioctlClone   = 0x8004e500 // FUSE_DEV_IOC_CLONE
)

// Device is a server's connection to the kernel.
type Device struct{ file *os.File }

// Interrupt answers a request with EINTR while its handler runs. The kernel refuses the handler's own answer.
func (d Device) Interrupt(unique uint64) error {
	return d.write(gofuse.OutHeader{Status: -int32(syscall.EINTR), Unique: unique})
}

// Resend has the kernel repeat the requests that were read and not answered.
func (d Device) Resend() error { return d.write(gofuse.OutHeader{Status: notifyResend}) }

func (d Device) write(header gofuse.OutHeader) error {
	header.Length = uint32(binary.Size(header))
	return binary.Write(d.file, binary.NativeEndian, header)
}

// IsConnected reports false after the unmount.
func (d Device) IsConnected() (connected bool) {
	if raw, err := d.file.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // fails if it is closed
			failed, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd)}}, 0)
			connected = failed != 1
		})
	}
	return connected
}

// Copy returns another descriptor of the connection.
func (d Device) Copy() (*os.File, error) { return upgrade.Dup(d.file) }

// Clone returns a descriptor of the connection that has requests of its own: those that were read by it fail when it is closed.
func Clone(device *os.File) (*os.File, error) {
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("open /dev/fuse", err)
	}
	if err := unix.IoctlSetPointerInt(fd, ioctlClone, int(device.Fd())); err != nil {
		return nil, errors.Join(os.NewSyscallError("clone /dev/fuse", err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), "/dev/fuse"), nil
}

// Detach ends a server whose Gate is shut, and leaves the connection to device, which is a Copy. When it returns, all
// answers are written. go-fuse has no call for this, but its readers end when a read fails.
func Detach(s *gofuse.Server, device *os.File) error {
	stopReading(s)
	fd := int(device.Fd())
	if err := unix.SetNonblock(fd, true); err != nil {
		return err
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		s.Wait()
	}()
	for {
		restartSyscalls()
		select {
		case <-ended:
			return unix.SetNonblock(fd, false)
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// restartSyscalls sends each thread the signal with which Go preempts it.
func restartSyscalls() {
	threads, _ := os.ReadDir("/proc/self/task") // the caller tries again
	for _, t := range threads {
		id, _ := strconv.Atoi(t.Name())
		_ = unix.Tgkill(os.Getpid(), id, unix.SIGURG) // it may have ended
	}
}

// Attach returns a server on a copy of a device that another process has left. go-fuse has to read the kernel's INIT
// first, so that is replayed through a socket, whose place the device then takes.
func Attach(fs gofuse.RawFileSystem, device *os.File, init *gofuse.InitIn, o *gofuse.MountOptions) (*gofuse.Server, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	replay := os.NewFile(uintptr(pair[0]), "INIT")
	defer replay.Close()
	if err := binary.Write(replay, binary.NativeEndian, init); err != nil {
		return nil, errors.Join(err, unix.Close(pair[1]))
	}
	s, err := gofuse.NewServer(fs, "/dev/fd/"+strconv.Itoa(pair[1]), o)
	if err != nil {
		return nil, err
	}
	return s, cmp.Or(unix.Dup3(int(device.Fd()), pair[1], unix.O_CLOEXEC), unix.SetNonblock(pair[1], false))
}

// LogHandler returns that of a server, which leaves out the reads that Detach makes fail.
func LogHandler(to *slog.Logger) slog.Handler { return quietDetach{to.Handler()} }

type quietDetach struct{ slog.Handler }

func (q quietDetach) Handle(ctx context.Context, r slog.Record) error {
	if strings.HasSuffix(r.Message, "fuse conn: "+gofuse.EAGAIN.String()) {
		return nil
	}
	return q.Handler.Handle(ctx, r)
}
