// Package durabledir says whether worker.durable_dir, and each of extra_durable_dirs, is a place
// where files last.
//
// Invariants:
//   - A directory whose disk is not mounted takes nothing: the mount would hide it. That is known by
//     the mount point that the directory was last seen on, which the data directory records.
//   - Fault never waits for the disk. Its probes leave no file behind where the file system has O_TMPFILE.
//   - Another disk on the same mount point is accepted, and so is any place that has the worker's folder.
package durabledir

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"millrace/cacheworker/internal/statefile"
	"millrace/internal/diskprobe"
	"millrace/internal/errs"
	"millrace/internal/mountinfo"
	"millrace/internal/nspath"
)

const (
	// defaultName is that of the directory within the data directory.
	defaultName = "segments"
	// placeFile holds a place in the data directory. That of an extra directory is named after the hash of its path.
	placeFile      = "durable-dir.json"
	extraPlaceFile = "durable-dir-%x.json"

	// probeFile is written in the worker's folder, if the file system has no nameless files.
	probeFile = "probe"
	// probeTimeout is longer than a master's, since a sync may queue behind gigabytes here.
	probeTimeout = 14 * time.Second

	op = "keep native files in"
)

// Config is what a Dir is given.
type Config struct {
	Path      string // as configured; "" for the default
	DataDir   string
	Worker    string // its ID
	CacheDirs []string
	Needed    func() bool // whether the cluster keeps files here; else the disk is not probed
	Log       *slog.Logger
}

// place is where a directory was last seen.
type place struct {
	Path       string `json:"path"`
	MountPoint string `json:"mount_point"`
}

// Dir is safe for concurrent use.
type Dir struct {
	cfg  Config
	file string // has its place
	disk *diskprobe.Monitor

	mu     sync.Mutex
	last   place
	device uint64 // that the directory was on when last was found; 0 before that
}

// Open returns the directory of cfg, and the extra ones after it.
func Open(cfg Config, extra []string) []*Dir {
	cfg.Path = cmp.Or(cfg.Path, filepath.Join(cfg.DataDir, defaultName))
	all := []*Dir{open(cfg, placeFile)}
	for _, cfg.Path = range extra {
		all = append(all, open(cfg, fmt.Sprintf(extraPlaceFile, sha256.Sum224([]byte(cfg.Path)))))
	}
	return all
}

// open reads where the directory was, and notes where it is unless its disk is missing.
func open(cfg Config, file string) *Dir {
	d := &Dir{cfg: cfg, file: filepath.Join(cfg.DataDir, file)}
	d.disk = diskprobe.New(diskprobe.Config{Dir: cfg.Path, Probe: d.probe, Timeout: probeTimeout, Log: cfg.Log})
	if err := statefile.Read("read the place of durable_dir", d.file, func(b []byte) error { return json.Unmarshal(b, &d.last) }); err != nil {
		cfg.Log.Warn("this worker cannot tell whether the disk of durable_dir is mounted", "err", err)
	}
	if err := d.CheckMounted(); err != nil {
		cfg.Log.Warn("a directory takes no replicas", "err", err)
	}
	return d
}

// Run probes the disk until ctx ends.
func (d *Dir) Run(ctx context.Context) { d.disk.Run(ctx) }

// Fault is errs.Timeout while the disk hangs, errs.Unavailable while it fails, and else nil.
func (d *Dir) Fault() error { return d.disk.Err() }

// probe makes a new file each time, as a segment does, and keeps no disk from being unmounted.
func (d *Dir) probe() error {
	if !d.cfg.Needed() {
		return nil
	}
	for dir := d.Folder(); ; dir = filepath.Dir(dir) { // not nearest: a dead XFS fails even a stat
		switch err := diskprobe.Write(dir, unix.O_TMPFILE); {
		case errors.Is(err, errors.ErrUnsupported):
			return diskprobe.Write(filepath.Join(d.Folder(), probeFile), os.O_CREATE)
		case !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir):
			return err
		}
	}
}

// Folder returns the directory of this worker's segments. It may not exist yet.
func (d *Dir) Folder() string { return filepath.Join(d.cfg.Path, d.cfg.Worker) }

// nearest returns dir or the first directory above it that exists, without symbolic links.
func nearest(dir string) string {
	dir, _ = filepath.Abs(dir) // it fails without a working directory, and then "." leads nowhere
	for {
		if resolved, err := filepath.EvalSymlinks(dir); err == nil || dir == filepath.Dir(dir) {
			return resolved
		}
		dir = filepath.Dir(dir)
	}
}

// Device returns the number of the device that the directory is on.
func (d *Dir) Device() (uint64, error) {
	var dir unix.Stat_t
	err := unix.Stat(nearest(d.cfg.Path), &dir)
	return dir.Dev, err
}

// Check refuses a place where files would not last, or cannot be made. A disk that hangs is waited for.
func (d *Dir) Check() error {
	if err := d.CheckMounted(); err != nil {
		return err
	}
	dir := nearest(d.cfg.Path)
	var why error
	var disk unix.Statfs_t
	if unix.Statfs(dir, &disk) == nil && (disk.Type == unix.TMPFS_MAGIC || uint32(disk.Type) == unix.RAMFS_MAGIC) {
		why = errors.New("it is in memory")
	}
	for _, cache := range d.cfg.CacheDirs {
		if resolved, err := filepath.EvalSymlinks(cache); err == nil && nspath.Within(dir, nearest(resolved)) {
			why = fmt.Errorf("it is in the cache directory %s, which people delete", cache)
		}
	}
	if why != nil {
		return errs.E(errs.Unsupported, op, d.cfg.Path, why).WithHint("set worker.durable_dir to a directory of its own on a disk")
	}
	own := nearest(d.Folder())
	if err := unix.Faccessat(unix.AT_FDCWD, own, unix.W_OK, unix.AT_EACCESS); err != nil {
		return errs.E(errs.Unsupported, op, d.cfg.Path, fmt.Errorf("%s cannot be written: %s", own, err.Error())).
			WithHint("check its owner and its disk, and under systemd the unit's ReadWritePaths")
	}
	if err := d.Fault(); errors.Is(err, errs.Unavailable) {
		return err
	}
	return nil
}

// CheckMounted refuses a directory whose disk is not mounted.
func (d *Dir) CheckMounted() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	device, err := d.Device()
	if err != nil || device == d.device {
		return nil // the disk is there, if broken
	}
	mounts, err := mountinfo.Read()
	if err != nil {
		return nil // without /proc nothing is known
	}
	_, mounted := mounts.At(d.last.MountPoint)
	mounted = mounted || nspath.Within(nearest(d.cfg.DataDir), d.last.MountPoint) // the record has come from that disk
	if _, err := os.Stat(d.Folder()); !mounted && d.last.Path == d.cfg.Path && errors.Is(err, fs.ErrNotExist) {
		return errs.E(errs.Unsupported, op, d.cfg.Path, fmt.Errorf("its disk is not mounted at %s", d.last.MountPoint)).
			WithHint("mount it, or an empty one; to do without a disk there, make the directory " + d.Folder())
	}
	if i, _ := mounts.Covering(nearest(d.cfg.Path)); i >= 0 {
		d.record(place{Path: d.cfg.Path, MountPoint: mounts[i].Point})
	}
	d.device = device
	return nil
}

// record needs the lock.
func (d *Dir) record(now place) {
	if now == d.last {
		return
	}
	d.last = now
	if err := statefile.WriteJSON(d.file, now); err != nil {
		d.cfg.Log.Warn("after a restart, this worker may not notice that the disk of durable_dir is missing", "err", err)
	}
}
