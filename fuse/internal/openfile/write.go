package openfile

import (
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/fuse/internal/kernel"
)

// Write answers a WRITE.
func (t *Table) Write(h *Handle, in *gofuse.WriteIn, data []byte) (uint32, gofuse.Status) {
	n, status := h.Ops.Write(in, data)
	if status != gofuse.OK {
		return 0, status
	}
	if n < len(data) && in.WriteFlags&gofuse.WRITE_CACHE != 0 { // the kernel would take the other pages for written
		return 0, gofuse.EIO
	}
	t.metrics.writtenBytes.Add(float64(n))
	if flagsOf(in)&syscall.O_DSYNC != 0 {
		return uint32(n), h.Ops.Fsync()
	}
	return uint32(n), gofuse.OK
}

// flagsOf returns those of the descriptor that a write came by.
func flagsOf(in *gofuse.WriteIn) uint32 {
	if in.WriteFlags&gofuse.WRITE_CACHE != 0 { // pages of a mapping, by any descriptor
		return 0
	}
	return in.Flags
}

// AuthorOf returns the lock owner that has made a write, or Anybody.
func AuthorOf(in *gofuse.WriteIn) uint64 {
	if in.WriteFlags&gofuse.WRITE_LOCKOWNER != 0 {
		return in.LockOwner
	}
	return Anybody
}

// Apply makes a write, and returns its offset and how much it has written.
func (d *Draft) Apply(in *gofuse.WriteIn, data []byte) (at int64, n int, err error) {
	if flagsOf(in)&syscall.O_APPEND != 0 { // the kernel may not know where the end is
		at = d.Size()
		n, err = d.Append(data)
		return at, n, err
	}
	n, err = d.WriteAt(data, int64(in.Offset))
	return int64(in.Offset), n, err
}

// The modes of fallocate(2) that a mount knows.
const (
	ZeroingModes  = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_ZERO_RANGE
	AllocateModes = ZeroingModes | unix.FALLOC_FL_KEEP_SIZE
)

// Zero writes zeros over what the file has in a range.
func (d *Draft) Zero(e block.Extent) (err error) {
	e = e.Intersect(block.Extent{Length: d.Size()})
	zeros := make([]byte, min(e.Length, kernel.MaxWrite))
	for off := e.Offset; off < e.End() && err == nil; off += kernel.MaxWrite {
		_, err = d.WriteAt(zeros[:min(e.End()-off, kernel.MaxWrite)], off)
	}
	return err
}
