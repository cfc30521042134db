package disk

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Small is a file system in memory that is soon full.
type Small struct {
	// Dir is where it is mounted.
	Dir string
}

// NewSmall mounts a file system of so many bytes at dir, which is made.
func NewSmall(dir string, size int64) (*Small, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=700", size)); err != nil {
		return nil, fmt.Errorf("mount a small file system: %w", err)
	}
	return &Small{Dir: dir}, nil
}

// Fill takes all that is left of it. free gives it back.
func (s *Small) Fill() (free func() error, err error) { return fill(s.Dir) }

// fill takes all that is left of the file system at dir.
func fill(dir string) (free func() error, err error) {
	name := filepath.Join(dir, "ballast")
	f, err := os.Create(name)
	if errors.Is(err, unix.ENOSPC) {
		return func() error { return nil }, nil // others have it all
	}
	if err == nil {
		err = allocateMost(f)
	}
	for p := make([]byte, 64<<10); err == nil; {
		_, err = f.Write(p)
	}
	if !errors.Is(err, unix.ENOSPC) {
		_ = f.Close() // so that it can be unmounted; nil if it was never made
		return nil, err
	}
	return func() error {
		_ = f.Truncate(0) // a process that is just being started has it open, too, and would keep its room
		err := os.Remove(name)
		if errors.Is(err, fs.ErrNotExist) {
			err = nil // whoever empties the disk gave it back
		}
		return errors.Join(f.Close(), err)
	}, nil
}

// Close unmounts it, as soon as nobody uses it.
func (s *Small) Close() error { return unix.Unmount(s.Dir, unix.MNT_DETACH) }

// allocateMost takes most of the free space without writing it, and seeks behind that.
func allocateMost(f *os.File) error {
	const step = 16 << 20
	var size int64
	for unix.Fallocate(int(f.Fd()), 0, size, step) == nil {
		size += step
	}
	_, err := f.Seek(size, io.SeekStart)
	return err
}
