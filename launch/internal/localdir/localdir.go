// Package localdir has helpers for local directories that may not exist yet.
package localdir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
)

// ExistingParent returns path, or its nearest ancestor that exists.
func ExistingParent(path string) string {
	for {
		if _, err := os.Stat(path); err == nil || path == filepath.Dir(path) {
			return path
		}
		path = filepath.Dir(path)
	}
}

// Resolve follows the symbolic links of a path whose end need not exist.
func Resolve(path string) (string, error) {
	parent := ExistingParent(path)
	target, err := filepath.EvalSymlinks(parent)
	if err != nil {
		return "", errs.Wrap(err, "resolve", path)
	}
	return filepath.Join(target, strings.TrimPrefix(path, parent)), nil
}

// Missing reports whether nothing is at path.
func Missing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// Clear removes the contents of a directory.
func Clear(dir string) error {
	names, err := os.ReadDir(dir)
	for _, d := range names {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, d.Name())))
	}
	return err
}

// Created records directories before they are created, so that a failed start can remove them.
type Created []string

// Add records dir and its ancestors, as far as they are missing.
func (c *Created) Add(dir string) {
	for dir = filepath.Clean(dir); Missing(dir) && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		*c = append(*c, dir)
	}
}

// Remove removes the recorded directories that are empty, children first.
func (c *Created) Remove() {
	for _, dir := range slices.Backward(slices.Sorted(slices.Values(*c))) {
		_ = unix.Rmdir(dir) // it was never created, or is in use
	}
}
