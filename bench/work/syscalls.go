package work

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Files are used by plain system calls: package os would ask a FUSE mount whether each can be polled.

// page is the length in bytes of a random read.
const page = 4 << 10

func withFile(path string, work func(fd int) error) error {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return &os.PathError{Op: "open", Path: path, Err: err}
	}
	if err := work(fd); err != nil {
		return errors.Join(&os.PathError{Op: "read", Path: path, Err: err}, unix.Close(fd))
	}
	return unix.Close(fd)
}

// readPages tells the kernel not to read ahead.
func readPages(ctx context.Context, fd int, pages []int) error {
	if err := unix.Fadvise(fd, 0, 0, unix.FADV_RANDOM); err != nil {
		return err
	}
	buf := make([]byte, page)
	for _, p := range pages {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		n, err := unix.Pread(fd, buf, int64(p)*page)
		for errors.Is(err, unix.EINTR) {
			n, err = unix.Pread(fd, buf, int64(p)*page)
		}
		if err != nil {
			return err
		}
		if n != page {
			return io.ErrUnexpectedEOF
		}
	}
	return nil
}

// statTree lists root and what is below it and asks for every file's
// attributes, as `find -ls` does.
func statTree(ctx context.Context, root string) (files int, err error) {
	if ctx.Err() != nil {
		return 0, context.Cause(ctx)
	}
	entries, err := os.ReadDir(root)
	if err != nil {
		return 0, err
	}
	for _, e := range entries {
		path := filepath.Join(root, e.Name())
		if e.IsDir() {
			below, err := statTree(ctx, path)
			if err != nil {
				return 0, err
			}
			files += below
			continue
		}
		var st unix.Stat_t
		if err := unix.Lstat(path, &st); err != nil {
			return 0, &os.PathError{Op: "stat", Path: path, Err: err}
		}
		files++
	}
	return files, nil
}

// descriptor reads an open file until done reports an error.
type descriptor struct {
	fd   int
	done func() error
}

func (d descriptor) Read(p []byte) (int, error) {
	for d.done() == nil {
		switch n, err := unix.Read(d.fd, p); {
		case n == 0:
			return 0, io.EOF
		case !errors.Is(err, unix.EINTR):
			return max(n, 0), err
		}
	}
	return 0, d.done()
}
