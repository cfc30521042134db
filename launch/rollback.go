package launch

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"millrace/cacheworker"
	"millrace/internal/daemon"
	"millrace/tier"
)

// rollback removes what a first start of `up` has created if it never gets ready, so that
// no data directory or cache stays bound to its under-store, ports or cluster.
//
// It removes only paths that Millrace names, and that were not there before: the data
// directory may hold the user's files, and others may add to it meanwhile.
type rollback struct {
	dirs    newDirs
	created []string // are removed with their content
	filled  []string // directories that were empty, and are emptied again
	caches  []string // directories that held no cache

	mountPoint func() error // removes it if this process made it; nil: there is none
}

// newRollback is called before the data directory is made and locked.
func newRollback(dataDir string) *rollback {
	r := &rollback{}
	r.dirs.add(dataDir)
	if lock := filepath.Join(dataDir, daemon.LockFile); missing(lock) {
		r.created = append(r.created, lock)
	}
	return r
}

// record notes what is there before the start. The data directory is locked. If it has
// the state of an earlier start, nothing is rolled back.
func (r *rollback) record(p *plan, w *Worker) {
	state := []string{bindingFile(p.DataDir), layoutFile(p.DataDir), filepath.Join(p.DataDir, roleMaster), filepath.Join(p.DataDir, roleWorker)}
	for _, in := range p.layout.Instances {
		state = append(state, filepath.Join(p.DataDir, in.Name))
	}
	for _, path := range state {
		switch names, err := os.ReadDir(path); {
		case missing(path):
			r.created = append(r.created, path)
		case err == nil && len(names) == 0:
			r.filled = append(r.filled, path)
		default:
			r.commit()
			return
		}
	}
	for _, name := range []string{daemon.AddressesFile, auditFile} {
		if path := filepath.Join(p.DataDir, name); missing(path) {
			r.created = append(r.created, path)
		}
	}
	for _, dir := range p.cacheDirs(w) {
		if !tier.Exists(dir) {
			r.dirs.add(dir)
			r.caches = append(r.caches, dir)
		}
	}
}

// cacheDirs returns the cache directories of all workers, those in memory included.
func (p *plan) cacheDirs(w *Worker) (dirs []string) {
	workers := []*Worker{w}
	if instances := p.layout.of(roleWorker); len(instances) > 0 {
		workers = nil
		for _, in := range instances {
			workers = append(workers, p.layout.worker(*w, p.DataDir, in))
		}
	}
	for _, w := range workers {
		for _, c := range w.Tiers {
			dirs = append(dirs, c.Dir)
		}
		switch {
		case w.Memory == 0:
		case w.MemoryDir != "":
			dirs = append(dirs, w.MemoryDir)
		default:
			dirs = append(dirs, daemon.NameFor(SharedMemory, w.DataDir))
		}
	}
	return dirs
}

// commit keeps all that the start has made, but for the mount point.
func (r *rollback) commit() { *r = rollback{mountPoint: r.mountPoint} }

// removeState is called when all roles have ended, while the data directory is still locked.
func (r *rollback) removeState() (err error) {
	for _, dir := range r.caches {
		err = errors.Join(err, tier.Remove(dir, cacheworker.DraftsFolder))
	}
	for _, dir := range r.filled {
		err = errors.Join(err, removeContent(dir))
	}
	for _, path := range slices.Backward(r.created) { // the lock is the last
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

// removeDirs removes the directories that this process has made and that are empty.
func (r *rollback) removeDirs() (err error) {
	if r.mountPoint != nil {
		err = r.mountPoint()
	}
	r.dirs.remove()
	return err
}

// newDirs are directories that did not exist.
type newDirs []string

// add notes dir and its parents, as far as they are missing.
func (d *newDirs) add(dir string) {
	for dir = filepath.Clean(dir); missing(dir) && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		*d = append(*d, dir)
	}
}

// remove removes those that are empty, children first.
func (d *newDirs) remove() {
	for _, dir := range slices.Backward(slices.Sorted(slices.Values(*d))) {
		_ = unix.Rmdir(dir) // it was never made, or somebody uses it
	}
}

func missing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}
