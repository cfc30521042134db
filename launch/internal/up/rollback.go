package up

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"millrace/cacheworker"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/launch/internal/localdir"
	"millrace/tier"
)

// Rollback removes what a first start of `up` has created if it never gets ready, so that
// no data directory or cache stays bound to its under-store, ports or cluster.
//
// It removes only paths that Millrace names, and that were not there before: the data
// directory may hold the user's files, and others may add to it meanwhile.
type Rollback struct {
	dirs    localdir.Created
	created []string // are removed with their content
	filled  []string // directories that were empty, and are emptied again
	caches  []string // directories that held no cache

	MountPoint string // set if this process created it
}

// NewRollback is called before the data directory is made and locked.
func NewRollback(dataDir string) *Rollback {
	r := &Rollback{}
	r.dirs.Add(dataDir)
	if lock := filepath.Join(dataDir, daemon.LockFile); localdir.Missing(lock) {
		r.created = append(r.created, lock)
	}
	return r
}

// Record notes what exists before the start; the data directory must be locked. files are
// those that the caller will write there. If the directory has the state of an earlier
// start, nothing is rolled back.
func (r *Rollback) Record(p *Plan, files ...string) {
	state := []string{bindingFile(p.DataDir), layoutFile(p.DataDir), p.Dir(RoleMaster), p.Dir(RoleWorker)}
	for _, in := range p.Layout.Instances {
		state = append(state, p.Dir(in.Name))
	}
	for _, path := range state {
		switch names, err := os.ReadDir(path); {
		case localdir.Missing(path):
			r.created = append(r.created, path)
		case err == nil && len(names) == 0:
			r.filled = append(r.filled, path)
		default:
			r.Commit()
			return
		}
	}
	for _, name := range files {
		if path := filepath.Join(p.DataDir, name); localdir.Missing(path) {
			r.created = append(r.created, path)
		}
	}
	for _, dir := range p.cacheDirs() {
		if !tier.Exists(dir) {
			r.dirs.Add(dir)
			r.caches = append(r.caches, dir)
		}
	}
}

// cacheDirs returns the cache directories of all workers.
func (p *Plan) cacheDirs() (dirs []string) {
	workers := p.Layout.Of(RoleWorker)
	if len(workers) == 0 {
		return p.dirs(p.Dir(RoleWorker))
	}
	for _, in := range workers {
		dirs = append(dirs, p.StorageOf(in).dirs(p.Dir(in.Name))...)
	}
	return dirs
}

// Commit keeps all that the start has created, except for the mount point.
func (r *Rollback) Commit() { *r = Rollback{MountPoint: r.MountPoint} }

// RemoveState is called when all roles have ended, while the data directory is still locked.
func (r *Rollback) RemoveState() (err error) {
	for _, dir := range r.caches {
		err = errors.Join(err, tier.Remove(dir, cacheworker.DraftsFolder))
	}
	for _, dir := range r.filled {
		err = errors.Join(err, localdir.Clear(dir))
	}
	for _, path := range slices.Backward(r.created) { // the lock is the last
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

// RemoveDirs removes the directories that this process has made and that are empty.
func (r *Rollback) RemoveDirs() (err error) {
	if r.MountPoint != "" {
		err = os.Remove(r.MountPoint)
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.EBUSY) || errors.Is(err, unix.ENOTEMPTY) {
			err = nil // it is gone, or others use it now
		}
	}
	r.dirs.Remove()
	return err
}

// MakeMountPoint creates the mount point if it is missing. RemoveDirs removes it again,
// also after Commit.
func (r *Rollback) MakeMountPoint(point string) error {
	switch err := os.Mkdir(point, 0o755); {
	case err == nil:
		r.MountPoint = point
	case !errors.Is(err, os.ErrExist):
		return errs.Wrap(err, "make mount point", point)
	}
	return nil
}
