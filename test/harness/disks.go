package harness

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"millrace/test/disk"
)

// DiskDir is where the process keeps everything that is on a disk: its state, and its cache
// if it is a worker.
func (p *Process) DiskDir() string { return filepath.Join(p.Dir, "disk") }

// DataDir is where the process keeps its state.
func (p *Process) DataDir() string { return filepath.Join(p.DiskDir(), "data") }

// CacheDir is a worker's cache directory. It need not exist before the first start.
func (p *Process) CacheDir() string { return filepath.Join(p.DiskDir(), "cache") }

// MemoryDir is the directory of a worker's tier in memory.
func (p *Process) MemoryDir() string { return filepath.Join(p.Dir, "memory") }

// AddDisk mounts a new disk of so many bytes at a directory that the process has not used
// yet, such as DiskDir. The disk can hang, fill up, lose power, and go back to a snapshot.
// Close unmounts it.
func (p *Process) AddDisk(ctx context.Context, dir string, size int64) (*disk.Image, error) {
	d, err := disk.NewImage(ctx, filepath.Join(p.Dir, fmt.Sprint("image-", len(p.disks))), dir, size)
	if err != nil {
		return nil, err
	}
	p.disks = append(p.disks, d)
	return d, nil
}

// Wipe removes its state, and its cache if it is a worker, as a new disk does.
// It must have ended.
func (p *Process) Wipe() error {
	return errors.Join(Empty(p.DataDir()), Empty(p.CacheDir()), Empty(p.MemoryDir()))
}

// Empty removes what is in a directory, which may be missing, and leaves the
// directory itself: it may be a mount point.
func Empty(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, e := range entries {
		if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
			return err
		}
	}
	return nil
}
