package fuse

import (
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/client"
)

// Writev has go-fuse call Write: the kernel's bytes come in one piece.
func (w *writable) Writev(<-chan struct{}, *gofuse.WriteIn, [][]byte) (uint32, gofuse.Status) {
	return 0, gofuse.ENOSYS
}

// CopyFileRange has the kernel read and write.
func (w *writable) CopyFileRange(<-chan struct{}, *gofuse.CopyFileRangeIn) (uint32, gofuse.Status) {
	return 0, gofuse.ENOSYS
}

func (w *writable) Write(_ <-chan struct{}, in *gofuse.WriteIn, data []byte) (uint32, gofuse.Status) {
	o, ok := w.files.get(in.Fh)
	if !ok || o.draft == nil {
		return 0, gofuse.EBADF
	}
	d := o.draft
	flags, author := originOf(in)
	var err error
	if flags&syscall.O_APPEND != 0 { // the kernel may not know where the end is
		_, err = d.writer.Append(data)
	} else {
		_, err = d.writer.WriteAt(data, int64(in.Offset))
	}
	d.wrote(author)
	if err != nil {
		return 0, w.draftStatus("write", d, err)
	}
	w.metrics.writtenBytes.Add(float64(len(data)))
	if flags&syscall.O_DSYNC != 0 {
		return uint32(len(data)), w.sync(d)
	}
	return uint32(len(data)), gofuse.OK
}

// originOf returns the flags of the descriptor that a write came by, and its lock owner.
func originOf(in *gofuse.WriteIn) (flags uint32, author uint64) {
	flags, author = in.Flags, anybody
	if in.WriteFlags&gofuse.WRITE_CACHE != 0 { // pages of a mapping, by any descriptor
		flags = 0
	}
	if in.WriteFlags&gofuse.WRITE_LOCKOWNER != 0 {
		author = in.LockOwner
	}
	return flags, author
}

// Fallocate changes size and bytes as it is asked to, but reserves no space. The kernel
// lets no write run beside it.
func (w *writable) Fallocate(_ <-chan struct{}, in *gofuse.FallocateIn) gofuse.Status {
	o, ok := w.files.get(in.Fh)
	switch {
	case !ok || o.draft == nil:
		return gofuse.EBADF
	case in.Mode&^allocateModes != 0:
		return gofuse.ENOTSUP
	}
	changed, err := allocate(o.draft.writer, in)
	if changed {
		o.draft.wrote(anybody)
	}
	return w.draftStatus("fallocate", o.draft, err)
}

// The modes of fallocate(2) that a mount knows.
const (
	zeroingModes  = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_ZERO_RANGE
	allocateModes = zeroingModes | unix.FALLOC_FL_KEEP_SIZE
)

func allocate(w *client.Writer, in *gofuse.FallocateIn) (changed bool, err error) {
	off, end, size := int64(in.Offset), int64(in.Offset+in.Length), w.Size()
	if stop := min(end, size); in.Mode&zeroingModes != 0 && off < stop {
		zeros := make([]byte, min(stop-off, maxWrite))
		for changed = true; off < stop && err == nil; off += maxWrite {
			_, err = w.WriteAt(zeros[:min(stop-off, maxWrite)], off)
		}
	}
	if err == nil && in.Mode&unix.FALLOC_FL_KEEP_SIZE == 0 && end > size {
		return true, w.Truncate(end)
	}
	return changed, err
}
