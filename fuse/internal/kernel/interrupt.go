package kernel

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"reflect"
	"strconv"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Device is a server's connection to the kernel.
type Device struct{ file *os.File }

// DeviceOf takes it from go-fuse, which does not export it. TestHardMount fails if an upgrade moves it.
func DeviceOf(s *gofuse.Server) Device {
	return Device{(*os.File)(reflect.ValueOf(s).Elem().FieldByName("fuseFD").Elem().FieldByName("file").UnsafePointer())}
}

// Interrupt answers a request with EINTR while its handler runs. The kernel refuses the handler's own answer.
func (d Device) Interrupt(unique uint64) error {
	header := gofuse.OutHeader{Status: -int32(syscall.EINTR), Unique: unique}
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

// IsKilled reports whether a thread's request was interrupted by a fatal signal.
func IsKilled(interrupt <-chan struct{}, thread uint32) bool {
	select {
	case <-interrupt:
		return doomed(thread)
	default:
		return false
	}
}

// ExitsBySignal reports whether a thread closes its files because it was killed. The kernel does not interrupt that.
func ExitsBySignal(thread uint32) bool {
	const flagsField, exitCodeField, exiting = 9 - 3, 52 - 3, 0x4 // see proc_pid_stat(5)
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", thread))
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) <= exitCodeField {
		return false
	}
	flags, _ := strconv.Atoi(string(fields[flagsField]))
	code, _ := strconv.Atoi(string(fields[exitCodeField])) // 0 without the permission to trace it
	return flags&exiting != 0 && (syscall.WaitStatus(code).Signaled() || doomed(thread))
}
