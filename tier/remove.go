package tier

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"millrace/internal/errs"
	"millrace/internal/vfs"
	"millrace/tier/internal/index"
)

// Exists reports whether dir may be a cache directory: false only if it surely is none.
func Exists(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, formatFile))
	return !errors.Is(err, fs.ErrNotExist)
}

// Remove deletes the cache in dir, and others, which name what the caller keeps beside it.
// All else stays, and so does a directory that holds no cache or is in use.
func Remove(dir string, others ...string) error {
	if info, err := readFormat(vfs.OS(), dir); err != nil || info.Format != index.FormatVersion {
		return nil //nolint:nilerr // it holds no cache
	}
	lock, err := vfs.OS().OpenFile(filepath.Join(dir, lockFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return errs.Wrap(err, "remove cache", dir)
	}
	if err = lock.Lock(); errors.Is(err, vfs.ErrLocked) {
		return lock.Close()
	}
	// The format goes after the content: without it, a directory must be empty.
	for _, name := range append(others, dataDir, heldDir, indexDir, formatFile, lockFile) {
		if err == nil {
			err = os.RemoveAll(filepath.Join(dir, name))
		}
	}
	return errs.Wrap(errors.Join(err, lock.Close()), "remove cache", dir)
}
