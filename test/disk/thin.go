package disk

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Thin is an ext4 file system on a disk that promises more room than it has, as
// thinly provisioned ones do. While it is short, a write succeeds, for its bytes
// go to the kernel's memory; then the kernel cannot write them back, says so once
// to whoever syncs, and takes them for written from then on. What it reads again
// when it has dropped them is zeros, or an I/O error on newer kernels.
type Thin struct {
	*Image

	back *Small
}

// NewThin makes a file system of so many bytes that lies in memory, in a small
// file system of its own at back, and mounts it at dir. Both are made.
func NewThin(ctx context.Context, back, dir string, size int64) (_ *Thin, err error) {
	small, err := NewSmall(back, size+size/8)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, small.Close())
		}
	}()
	name := filepath.Join(back, "image")
	// Blocks are as large as the disk's, so that none lies in the room of another,
	// and the kernel has no tables left to clear, by which it would give back their room.
	// Small directories lie in the tables, which have their room.
	m, err := format(ctx, name, dir, size, "-b", "4096", "-E", "lazy_itable_init=0", "-I", "1024", "-O", "inline_data")
	if err != nil {
		return nil, err
	}
	// Its journal and tables have their room for good: without them it would
	// turn read-only.
	if err := reserve(name, size); err != nil {
		return nil, err
	}
	return &Thin{Image: m, back: small}, m.mount(ctx)
}

// reserve gives a file the room of all its bytes.
func reserve(name string, size int64) error {
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	if err = unix.Fallocate(int(f.Fd()), 0, 0, size); err != nil {
		err = fmt.Errorf("reserve %s: %w", name, err)
	}
	return errors.Join(err, f.Close())
}

// Broken reports whether the file system takes nothing more until it is mounted
// anew: it lost something of its own.
func (t *Thin) Broken() bool {
	name := filepath.Join(t.Dir, "probe")
	err := errors.Join(os.WriteFile(name, nil, 0o600), os.Remove(name))
	return errors.Is(err, unix.EROFS) || errors.Is(err, unix.EIO)
}

// Forget has the kernel drop from its memory what it takes for written, so that
// whoever reads sees the disk.
func (t *Thin) Forget() error {
	return filepath.WalkDir(t.Dir, func(name string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return ignoreGone(err)
		}
		f, err := os.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0) // somebody may have a lease
		if errors.Is(err, unix.EAGAIN) {
			return nil
		}
		if err != nil {
			return ignoreGone(err)
		}
		return errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
	})
}

// ignoreGone leaves out that a file was removed while it was looked for.
func ignoreGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// LoseWrites lets the disk lose what is written to where nothing was yet, until
// heal is called. A write over what is on the disk still works.
func (t *Thin) LoseWrites() (heal func() error, err error) {
	if err := errors.Join(t.claim(), t.trim()); err != nil {
		return nil, err
	}
	undo, err := t.blockByBlock()
	if err != nil {
		return nil, err
	}
	free, err := t.back.Fill()
	if err != nil {
		return nil, errors.Join(err, undo())
	}
	return func() error { return errors.Join(free(), undo()) }, nil
}

// blockByBlock has the disk take one block a request, until undo is called. The
// kernel's loop driver reports a request as written of which only the first blocks had
// room, so that the rest would be lost without the error that a real disk gives.
func (t *Thin) blockByBlock() (undo func() error, err error) {
	var st unix.Stat_t
	if err := unix.Stat(t.Dir, &st); err != nil {
		return nil, err
	}
	limit := fmt.Sprintf("/sys/dev/block/%d:%d/queue/max_sectors_kb", unix.Major(st.Dev), unix.Minor(st.Dev))
	before, err := os.ReadFile(limit)
	if err != nil {
		return nil, err
	}
	return func() error { return os.WriteFile(limit, before, 0) }, os.WriteFile(limit, []byte("4"), 0)
}

// claim takes all that the file system has left for a moment, so that it gives up
// what it had set aside for files that may grow: that is not trimmed.
func (t *Thin) claim() error {
	name := filepath.Join(t.Dir, "claim")
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	fd := int(f.Fd())
	for off, n := int64(0), int64(1<<40); n >= 4096 && err == nil; {
		switch err = unix.Fallocate(fd, 0, off, n); {
		case err == nil:
			off += n
		case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EFBIG):
			n, err = n/2, nil
		}
	}
	// It is emptied first: a process that is just being started has it open, too, and would
	// keep its room. That is free when it is on the disk.
	return errors.Join(err, f.Truncate(0), f.Close(), os.Remove(name), t.sync())
}

func (t *Thin) sync() error {
	d, err := os.Open(t.Dir)
	if err != nil {
		return err
	}
	_ = unix.Syncfs(int(d.Fd())) // tells of what was lost before
	return errors.Join(unix.Syncfs(int(d.Fd())), d.Close())
}

// trim gives back the room of all that the file system does not use.
func (t *Thin) trim() error {
	d, err := os.Open(t.Dir)
	if err != nil {
		return err
	}
	const fitrim = 0xc0185879 // FITRIM of linux/fs.h
	all := struct{ start, length, least uint64 }{length: 1 << 62}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, d.Fd(), fitrim, uintptr(unsafe.Pointer(&all)))
	if errno != 0 {
		err = fmt.Errorf("trim %s: %w", t.Dir, errno)
	}
	return errors.Join(err, d.Close())
}

// Close unmounts it, as soon as nobody uses it.
func (t *Thin) Close() error { return errors.Join(t.Image.Close(), t.back.Close()) }
