package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

const (
	recoveryFolder = "recovery"
	// anyBoot stands in place of the boot ID in the journal of a draft that is on the disk.
	anyBoot = "synced"
)

// RecoveryDir returns the directory of the drafts that are kept.
func (s *Store) RecoveryDir() string { return filepath.Join(s.cfg.Dir, recoveryFolder) }

// Holds reports whether a Config.Dir has drafts, and files that are kept for recovery.
func Holds(dir string) (drafts, kept bool) {
	has := func(dir string) bool {
		found, _ := fs.Glob(os.DirFS(dir), "*"+journalSuffix) // the pattern is valid
		return len(found) > 0
	}
	return has(dir), has(filepath.Join(dir, recoveryFolder))
}

// Rescue makes a draft of a small file that exists nowhere else. For that the capacity may be
// exceeded by a sixteenth, since large files fill it just when the under-store is away.
func (s *Store) Rescue(id string, data, note []byte) (*Draft, error) {
	d, err := s.create(&Draft{s: s, id: id, note: note, overdraft: s.cfg.Capacity / 16})
	if err != nil {
		return nil, err
	}
	if err := d.Write(1, data, 0); err != nil {
		return nil, errors.Join(err, d.Remove())
	}
	return d, nil
}

// Keep syncs the draft and moves it to the recovery directory with a new note, so that it
// outlives a restart of the host. It takes no more changes. After an error it stays
// where it is, and State tells whether it can still be read.
func (d *Draft) Keep(note []byte) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.check(); err != nil {
		return err
	}
	if err := d.data.Sync(); err != nil {
		d.err = d.s.fail(err)
		return d.err
	}
	d.note = note
	if err := d.move(); err != nil {
		return d.s.diskError(err)
	}
	return nil
}

// move writes the journal first: a crash leaves a whole draft in one of the two directories.
func (d *Draft) move() error {
	if d.kept {
		return d.compact()
	}
	fsys, data, journal := d.s.cfg.FS, d.name(dataSuffix), d.name(journalSuffix)
	if err := errors.Join(fsys.SyncDir(filepath.Dir(d.dir())), fsys.MkdirAll(d.s.RecoveryDir(), 0o700), fsys.SyncDir(d.dir())); err != nil {
		return err
	}
	d.kept = true
	err := d.compact()
	if err == nil {
		err = fsys.Rename(data, d.name(dataSuffix))
	}
	if err != nil {
		_ = fsys.Remove(d.name(journalSuffix)) // or the next run does
		d.kept = false
		return err
	}
	return errors.Join(fsys.SyncDir(d.dir()), fsys.Remove(journal), fsys.SyncDir(d.s.cfg.Dir))
}

func (d *Draft) dir() string {
	if d.kept {
		return d.s.RecoveryDir()
	}
	return d.s.cfg.Dir
}

func (d *Draft) name(suffix string) string { return filepath.Join(d.dir(), d.id+suffix) }

// boot returns what the journal says of the start of the host for which it holds.
func (d *Draft) boot() string {
	if d.kept {
		return anyBoot
	}
	return d.s.cfg.BootID
}
