package vfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// After a failed write-back the page cache keeps the data as if it were on the disk, and reads
// return something else once it is dropped. The functions here tell the two apart.

// directUnit is what the offset, the length and the memory of an O_DIRECT read must be
// multiples of, on every disk.
const directUnit = 4096

// ReadDisk reads as f.ReadAt does, but what is on the disk, whatever the kernel
// has in memory. What is in memory alone so far is written first. off is a
// multiple of 4096. Where f is wrapped it is f.ReadAt.
func ReadDisk(f File, p []byte, off int64) (int, error) {
	file, ok := OSFile(f)
	if !ok {
		return f.ReadAt(p, off)
	}
	// Another open file description, for the mode is the description's.
	direct, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", file.Fd()), os.O_RDONLY|unix.O_DIRECT, 0)
	if errors.Is(err, unix.EINVAL) { // a file system without such reads
		if err := Forget(f, off, int64(len(p))); err != nil {
			return 0, err
		}
		return f.ReadAt(p, off)
	}
	if err != nil {
		return 0, err
	}
	b := aligned(len(p))
	n, err := direct.ReadAt(b, off)
	if err != nil && !errors.Is(err, io.EOF) {
		// The kernel may tell of a write that it failed before, once.
		n, err = direct.ReadAt(b, off)
	}
	n = copy(p, b[:n])
	if n == len(p) || errors.Is(err, io.EOF) {
		err = nil
	}
	if err = errors.Join(err, direct.Close()); err == nil && n < len(p) {
		err = io.EOF
	}
	return n, err
}

// aligned returns memory for a direct read of n bytes.
func aligned(n int) []byte {
	size := (n + directUnit - 1) / directUnit * directUnit
	b := make([]byte, size+directUnit)
	skip := -int(uintptr(unsafe.Pointer(&b[0]))) & (directUnit - 1) //nolint:gosec // its address alone
	return b[skip : skip+size]
}

// Forget drops the clean pages of [off, off+n) from the page cache, except those in use.
func Forget(f File, off, n int64) error {
	file, ok := OSFile(f)
	if !ok {
		return nil
	}
	if err := unix.Fadvise(int(file.Fd()), off, n, unix.FADV_DONTNEED); err != nil {
		return &os.PathError{Op: "fadvise", Path: file.Name(), Err: err}
	}
	return nil
}

// SyncData is f.Sync without the file's times, so that an overwrite waits for no journal.
func SyncData(f File) error {
	if file, ok := f.(*osFile); ok {
		return file.control("fdatasync", unix.Fdatasync)
	}
	return f.Sync()
}

// LostWrite returns the error with which the kernel failed to write something of
// f since f was opened or last asked, nil if it did not, or cannot tell. It waits
// for no disk.
func LostWrite(f File) error {
	file, ok := OSFile(f)
	if !ok {
		return nil
	}
	// Nothing is there, so that there is nothing to wait for.
	const behindAll = 1 << 62
	err := retry(func() error {
		return unix.SyncFileRange(int(file.Fd()), behindAll, 1, unix.SYNC_FILE_RANGE_WAIT_BEFORE)
	})
	if errors.Is(err, unix.EIO) || errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return &os.PathError{Op: "write back", Path: file.Name(), Err: err}
	}
	return nil
}

// WriteBack waits until the disk has taken what was written to f, so that the kernel can read it back. Unlike
// Sync it waits for no journal and no flush, and so promises nothing for a power cut.
func WriteBack(f *os.File) error {
	const all = unix.SYNC_FILE_RANGE_WAIT_BEFORE | unix.SYNC_FILE_RANGE_WRITE | unix.SYNC_FILE_RANGE_WAIT_AFTER
	return (&osFile{f}).control("write back", func(fd int) error { return unix.SyncFileRange(fd, 0, 0, all) })
}

// OpenOnDisk is os.OpenFile for a file whose last user may have failed to write it:
// what the kernel has of it in memory is written, if it can be, and dropped, so that
// the file is what is on the disk.
func OpenOnDisk(name string, flag int, perm fs.FileMode) (*os.File, error) {
	f, err := os.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	// What cannot be written is not on the disk, which is what the reader is to
	// see: an error changes nothing.
	_ = f.Sync()
	if err := Forget(&osFile{f}, 0, 0); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
