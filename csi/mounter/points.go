package mounter

import (
	"errors"
	"io/fs"
	"path/filepath"

	"golang.org/x/sys/unix"

	"millrace/fuse"
	"millrace/internal/errs"
)

// resolve returns a mount point as the mount table would name it, without looking at the
// point itself. The directories above it need not exist.
func resolve(point string) (string, error) {
	point, err := filepath.Abs(point)
	if err != nil {
		return "", err
	}
	dir, err := filepath.EvalSymlinks(filepath.Dir(point))
	if errors.Is(err, fs.ErrNotExist) {
		dir, err = resolve(filepath.Dir(point))
	}
	return filepath.Join(dir, filepath.Base(point)), err
}

// isMounted reports whether a mount of Millrace, alive or dead, is at a resolved point.
func isMounted(point string) bool {
	place, ok := fuse.Lookup(point)
	return ok && place.MountPoint == point
}

// detach takes away all mounts of Millrace that are stacked at a resolved point.
func detach(point string) error {
	for isMounted(point) {
		if err := unix.Unmount(point, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
			return errs.Wrap(err, "unmount", point)
		}
	}
	return nil
}

func removeEmpty(dir string) error { return errs.Wrap(unlessGone(unix.Rmdir(dir)), "remove", dir) }

func unlessGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
