package kernel

import (
	"encoding/binary"
	"os"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// The requests that Unblock treats differently; see linux/fuse.h.
const (
	opLookup, opForget, opGetattr, opOpen, opStatfs, opRelease, opFsync, opFlush = 1, 2, 3, 14, 17, 18, 20, 25
	opOpendir, opReleasedir, opSetlk, opSetlkw, opInterrupt, opBatchForget       = 27, 29, 32, 33, 36, 42
)

// Unblock fails requests, the oldest first, until ended is closed. A killed process cannot end while one of its
// notifications waits for a lock that the kernel holds for a request. Those that hold no such lock stay, for Resend.
func Unblock(device *os.File, ended <-chan struct{}) {
	d, fd, buffer := Device{device}, int(device.Fd()), make([]byte, 2*MaxWrite)
	resends := d.Resend() == nil
	_ = unix.SetNonblock(fd, true) // it is open
	for {
		select {
		case <-ended:
			return
		case <-time.After(2 * time.Millisecond):
		}
		var in gofuse.InHeader
		n, _ := unix.Read(fd, buffer)
		if _, err := binary.Decode(buffer[:max(n, 0)], binary.NativeEndian, &in); err != nil {
			continue
		}
		status := gofuse.EIO
		switch in.Opcode {
		case opForget, opBatchForget, opInterrupt:
			continue
		case opOpen, opOpendir, opFsync, opStatfs, opRelease, opFlush, opReleasedir, opSetlk, opSetlkw:
			if resends {
				continue
			}
		case opLookup, opGetattr:
			status = Retry
		}
		_ = d.write(gofuse.OutHeader{Status: -int32(status), Unique: in.Unique}) // its program may be gone
	}
}
