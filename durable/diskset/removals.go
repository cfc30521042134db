package diskset

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"millrace/block"
	"millrace/internal/errs"
)

// While a disk is absent, the others go on removing replicas. Nobody knows which of these the absent
// one has, so one of the others logs them all (../segment/FORMAT.md). The log is replayed on every
// disk, and then deleted.

const (
	logName   = "removed"
	logRecord = 12 // an ID and its checksum
	// maxLogged bounds a log. Later removals are left out: most are of replicas that are younger than the absence.
	maxLogged = 1 << 22
	// replayStep bounds the removals that one call of CatchUp makes on a disk.
	replayStep = 1000
)

func (s *Set) isPresent(d *disk) bool { return s.outOfService(d) == nil && d.CheckMounted() == nil }

// Remove deletes replicas for good, and returns those that are gone, also if it fails for others.
// Without any disk none is gone.
func (s *Set) Remove(ids ...uint64) (gone []uint64, failed error) {
	for _, id := range ids {
		s.located.Remove(id)
	}
	if d := s.disks[0]; len(s.disks) == 1 && s.isPresent(d) {
		return d.store.Remove(ids...)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var present, absent []*disk
	for _, d := range s.disks {
		if !s.isPresent(d) {
			absent = append(absent, d)
		} else if _, err := d.store.Remove(ids...); err != nil { // it must not hold up the others
			absent, failed = append(absent, d), cmp.Or(failed, err)
		} else {
			present = append(present, d)
		}
	}
	if len(absent) == 0 {
		return ids, nil
	}
	for _, d := range present {
		if err := d.appendToLog(ids); err != nil {
			failed = cmp.Or(failed, errs.Wrap(err, "log removals in", d.Dir))
			continue
		}
		queue(absent, ids)
		return ids, nil
	}
	return nil, failed
}

func queue(disks []*disk, ids []uint64) {
	for _, d := range disks {
		d.toRemove = append(d.toRemove, ids[:min(len(ids), maxLogged-len(d.toRemove))]...)
	}
}

// CatchUp makes some of the removals that disks have missed. It is called regularly.
func (s *Set) CatchUp() (failed error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var worked bool
	for _, d := range s.disks {
		if d.logRead && len(d.toRemove) == 0 || !s.isPresent(d) {
			continue
		}
		worked, failed = true, cmp.Or(failed, s.catchUp(d))
	}
	if !worked || slices.ContainsFunc(s.disks, func(d *disk) bool { return !d.logRead || len(d.toRemove) > 0 }) {
		return failed
	}
	for _, d := range s.disks {
		_ = d.FS.Remove(d.log()) // one that stays is replayed once more
	}
	return failed
}

func (s *Set) catchUp(d *disk) error {
	if !d.logRead {
		ids, err := d.readLog()
		if err != nil {
			return errs.Wrap(err, "read", d.log())
		}
		d.logRead = true
		queue(slices.DeleteFunc(slices.Clone(s.disks), func(other *disk) bool { return other == d }), ids)
	}
	step := d.toRemove[:min(len(d.toRemove), replayStep)]
	if len(step) == 0 {
		return nil
	}
	_, err := d.store.Remove(step...)
	if err == nil {
		d.toRemove = d.toRemove[len(step):]
	}
	return err
}

func (d *disk) log() string { return filepath.Join(d.Dir, logName) }

// appendToLog overwrites the part of a record that a power cut may have left.
func (d *disk) appendToLog(ids []uint64) error {
	if err := d.store.MakeDir(); err != nil {
		return err
	}
	f, err := d.FS.OpenFile(d.log(), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || info.Size() >= maxLogged*logRecord {
		return err
	}
	records := make([]byte, 0, len(ids)*logRecord)
	for _, id := range ids {
		records = binary.LittleEndian.AppendUint64(records, id)
		records = binary.LittleEndian.AppendUint32(records, block.Checksum(records[len(records)-8:]))
	}
	if _, err := f.WriteAt(records, info.Size()-info.Size()%logRecord); err != nil {
		return err
	}
	return cmp.Or(f.Sync(), d.FS.SyncDir(d.Dir))
}

// readLog skips damaged records.
func (d *disk) readLog() (ids []uint64, _ error) {
	f, err := d.FS.OpenFile(d.log(), os.O_RDONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	defer f.Close()
	records, err := io.ReadAll(io.NewSectionReader(f, 0, maxLogged*logRecord))
	for r := range slices.Chunk(records, logRecord) {
		if len(r) == logRecord && block.Checksum(r[:8]) == binary.LittleEndian.Uint32(r[8:]) {
			ids = append(ids, binary.LittleEndian.Uint64(r))
		}
	}
	return ids, err
}
