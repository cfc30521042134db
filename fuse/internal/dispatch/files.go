package dispatch

import (
	"cmp"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/fuse/internal/openfile"
)

// Requests about an open file go by its handle, which may be of another kind than the kernel's node.

// usable returns an open file, unless it has lost a lock.
func (d *dispatcher) usable(fh uint64) (*openfile.Handle, gofuse.Status) {
	h, ok := d.Files.Get(fh)
	if !ok {
		return nil, gofuse.EBADF
	}
	if f := h.Locks.Load(); f != nil && f.Lost(fh) {
		return nil, gofuse.EIO
	}
	return h, gofuse.OK
}

func (d *dispatcher) Read(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	if d.NoOpen {
		return d.Paths.ReadUnopened(cancel, in, buf)
	}
	h, status := d.usable(in.Fh)
	if status != gofuse.OK {
		return nil, status
	}
	return h.Ops.Read(cancel, in, buf)
}

func (d *dispatcher) Write(_ <-chan struct{}, in *gofuse.WriteIn, data []byte) (uint32, gofuse.Status) {
	switch h, status := d.usable(in.Fh); {
	case status != gofuse.OK:
		return 0, status
	case !h.Writes:
		return 0, gofuse.EBADF
	default:
		return d.Files.Write(h, in, data)
	}
}

func (d *dispatcher) Fallocate(_ <-chan struct{}, in *gofuse.FallocateIn) gofuse.Status {
	switch h, ok := d.Files.Get(in.Fh); {
	case !ok || !h.Writes:
		return gofuse.EBADF
	case in.Mode&^openfile.AllocateModes != 0:
		return gofuse.ENOTSUP
	default:
		return h.Ops.Fallocate(in)
	}
}

// extents is implemented by the Ops of files that know where their bytes lie.
type extents interface {
	// FindNext returns where the data or the hole begins that is asked for, or the size if there is none.
	FindNext(cancel <-chan struct{}, in *gofuse.LseekIn) (next, size int64)
	// CopyFrom is ENOTSUP if the kernel is to read and write the bytes.
	CopyFrom(source openfile.Ops, in *gofuse.CopyFileRangeIn) (uint32, gofuse.Status)
}

// CopyFileRange and Lseek are ENOSYS only without trees, since the kernel then never asks again.
func (d *dispatcher) CopyFileRange(_ <-chan struct{}, in *gofuse.CopyFileRangeIn) (uint32, gofuse.Status) {
	if d.Trees == nil {
		return 0, gofuse.ENOSYS
	}
	from, fromStatus := d.usable(in.FhIn)
	to, status := d.usable(in.FhOut)
	if status = cmp.Or(fromStatus, status); status != gofuse.OK {
		return 0, status
	}
	from.Ops.Refresh()
	if file, ok := to.Ops.(extents); ok && to.Writes {
		return file.CopyFrom(from.Ops, in)
	}
	return 0, gofuse.ENOTSUP
}

func (d *dispatcher) Lseek(cancel <-chan struct{}, in *gofuse.LseekIn, out *gofuse.LseekOut) gofuse.Status {
	if d.Trees == nil {
		return gofuse.ENOSYS
	}
	h, status := d.usable(in.Fh)
	if status != gofuse.OK {
		return status
	}
	var next, size int64
	if file, ok := h.Ops.(extents); ok {
		next, size = file.FindNext(cancel, in)
	} else {
		var attr gofuse.AttrOut
		status = d.GetAttr(cancel, &gofuse.GetAttrIn{InHeader: in.InHeader, Flags_: gofuse.FUSE_GETATTR_FH, Fh_: in.Fh}, &attr)
		next, size = openfile.NextWithoutHoles(in, int64(attr.Size)), int64(attr.Size)
	}
	if out.Offset = uint64(next); in.Offset >= uint64(size) || in.Whence == unix.SEEK_DATA && next >= size {
		return cmp.Or(status, gofuse.Status(unix.ENXIO))
	}
	return status
}

func (d *dispatcher) Fsync(_ <-chan struct{}, in *gofuse.FsyncIn) gofuse.Status {
	if d.NoOpen {
		return gofuse.OK
	}
	h, status := d.usable(in.Fh)
	if status != gofuse.OK {
		return status
	}
	return h.Ops.Fsync()
}

// Flush also frees the process's locks of fcntl(2), by whichever descriptor it took them.
func (d *dispatcher) Flush(_ <-chan struct{}, in *gofuse.FlushIn) (status gofuse.Status) {
	h, ok := d.Files.Get(in.Fh)
	switch {
	case d.NoOpen: // no OPEN can say that a close is not to flush; this holds for the life of the mount
		return gofuse.ENOSYS
	case !ok:
		return gofuse.OK
	case h.Writes:
		status = h.Ops.Flush(in)
	}
	if err := d.flushLocks(h, in); err != nil && status == gofuse.OK {
		return d.lockStatus(h, err)
	}
	return status
}

func (d *dispatcher) Release(_ <-chan struct{}, in *gofuse.ReleaseIn) {
	h, ok := d.Files.Get(in.Fh)
	if !ok {
		return
	}
	d.Files.Unrecord(h)
	if f := h.Locks.Load(); f != nil {
		_ = f.Release(in.Fh, d.descriptor(h)) // no program waits for it, and it was logged
		f.Leave()
	}
	d.Files.Remove(in.Fh)
	h.End()
}
