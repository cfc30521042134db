package durable

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/vfs"
)

const (
	// maxRanges bounds the written ranges of a draft that do not touch each other.
	maxRanges = 1 << 20
	// diskBlock is charged for each file and each range, beside the bytes.
	diskBlock = 4096
)

// Draft is a version of a file that is being written. It is safe for concurrent use; a
// read beside a change of the same bytes may yield anything.
type Draft struct {
	s             *Store
	id            string
	data, journal vfs.File
	writeError    func() error
	overdraft     int64 // by which it may exceed the capacity

	mu      sync.Mutex
	err     error  // why it is of no more use
	number  uint64 // of the last change
	size    int64
	baseEnd int64 // up to here, what was not written is the base's
	written ranges
	freed   freedParts // among the written bytes
	kept    bool       // it is in the recovery directory
	sums    pageSums
	note    []byte
	logged  int64 // the length of the journal
	charged int64 // of the store's capacity
}

func (d *Draft) open(flag int) (err error) {
	if d.journal, err = d.s.cfg.FS.OpenFile(d.name(journalSuffix), os.O_RDWR|flag, 0o600); err != nil {
		return err
	}
	if d.data, err = d.s.cfg.FS.OpenFile(d.name(dataSuffix), os.O_RDWR|flag, 0o600); err != nil {
		return err
	}
	d.writeError = writeErrors(d.data)
	return nil
}

func (d *Draft) cost() int64 {
	return d.written.bytes - d.freed.bytes + int64(len(d.written.all)+2)*diskBlock
}

// State describes a draft.
type State struct {
	ID     string
	Number uint64 // of the last change
	Size   int64
	Note   []byte
	Err    error // why its bytes cannot be had
	Freed  []Freed
	Kept   bool // it is in the recovery directory
}

// State returns how the draft is now.
func (d *Draft) State() State {
	d.mu.Lock()
	defer d.mu.Unlock()
	return State{d.id, d.number, d.size, d.note, d.err, d.freed.parts, d.kept}
}

// due reports whether the change of a number is the next one. An earlier one is no error.
func (d *Draft) due(number uint64) (bool, error) {
	if d.err == nil && number > d.number+1 {
		return false, ErrLost
	}
	return d.err == nil && number > d.number, d.err
}

// Write writes p at off. After an error those bytes are undefined until it is repeated
// with success. Beyond the capacity it is errs.NoSpace.
func (d *Draft) Write(number uint64, p []byte, off int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if due, err := d.due(number); !due {
		return err
	}
	e := block.Extent{Offset: off, Length: int64(len(p))}
	if d.freed.count(e) > 0 {
		return ErrFreed
	}
	more := e.Length - d.written.count(e)
	if first, end := d.written.near(e); first == end {
		if len(d.written.all) == maxRanges {
			return errs.E(errs.NoSpace, "", "", fmt.Errorf("more than %d separate ranges were written", maxRanges)).WithHint("call fsync in between")
		}
		more += diskBlock
	}
	if err := d.reserve(more); err != nil {
		return err
	}
	defer d.settle()
	d.sums.write(p, off)
	if _, err := d.data.WriteAt(p, off); err != nil {
		d.sums.broken = true
		return d.s.diskError(err)
	}
	return d.record(record{kind: recordWrite, number: number, a: off, b: e.Length})
}

// Truncate sets the size.
func (d *Draft) Truncate(number uint64, size int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if due, err := d.due(number); !due {
		return err
	}
	if d.freed.splits(size) {
		return ErrFreed
	}
	defer d.settle()
	had := d.written.bytes
	d.sums.truncate(size)
	if err := d.record(record{kind: recordTruncate, number: number, a: size}); err != nil {
		return err
	}
	if d.written.bytes < had {
		_ = d.data.Truncate(size) // only gives space back: the journal says what counts
	}
	return nil
}

// SetNote replaces the note, so that it outlives a loss of power.
func (d *Draft) SetNote(note []byte) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.err != nil {
		return d.err
	}
	if err := d.record(record{kind: recordNote, number: d.number, text: note}); err != nil {
		return err
	}
	if err := errors.Join(d.journal.Sync(), d.s.cfg.FS.SyncDir(d.dir())); err != nil {
		d.err = d.s.fail(err)
	}
	return d.err
}

// Written reports whether all of e was written.
func (d *Draft) Written(e block.Extent) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	first, end := d.written.near(e)
	return first < end && d.written.all[first].Intersect(e) == e
}

// Unchanged reports whether all of e is the base's.
func (d *Draft) Unchanged(e block.Extent) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return e.End() <= d.baseEnd && d.written.count(e) == 0
}

// Read fills p with the bytes at off. base is read at most once.
func (d *Draft) Read(p []byte, off int64, base io.ReaderAt) error {
	e := block.Extent{Offset: off, Length: int64(len(p))}
	d.mu.Lock()
	own, old, err := d.written.within(e), e.Intersect(block.Extent{Length: d.baseEnd}), d.err
	needsBase := d.written.count(old) < old.Length
	if err == nil && d.freed.count(e) > 0 {
		err = ErrFreed
	}
	d.mu.Unlock()
	if err != nil {
		return err
	}
	if needsBase {
		if n, err := base.ReadAt(p[:old.Length], off); int64(n) < old.Length {
			return err
		}
	}
	if len(own) != 1 || own[0] != e {
		clear(p[old.Length:])
	}
	for _, x := range own {
		if n, err := d.data.ReadAt(p[x.Offset-off:x.End()-off], x.Offset); int64(n) < x.Length {
			return d.s.diskError(err)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.freed.count(e) > 0 { // perhaps while it was read
		return ErrFreed
	}
	return d.check()
}

// check returns an error if the bytes cannot be trusted. The kernel reports a failed write only
// once, so it is remembered. mu is held.
func (d *Draft) check() error {
	if d.err == nil {
		if err := d.writeError(); err != nil {
			d.err = d.s.fail(err)
			_ = d.s.cfg.FS.Remove(d.name(dataSuffix)) // for the next run, as far as the disk allows
		}
	}
	return d.err
}

// Freeze ends a draft's life on the disk, so that its data file is never written again and
// may be moved elsewhere. It returns that file's name and the checksums of its pages. ok
// is false unless it was written whole and in order. Only reads and Remove may follow.
func (d *Draft) Freeze() (name string, crcs []uint32, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.sums.broken || d.sums.length != d.size || d.check() != nil {
		return "", nil, false
	}
	return d.name(dataSuffix), d.sums.crcs, d.s.cfg.FS.Remove(d.name(journalSuffix)) == nil
}

// Close leaves the draft to the next run, unless it is of no more use.
func (d *Draft) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	_ = d.check() // it leaves nothing that cannot be trusted
	return d.end()
}

// Remove removes the draft and gives its space back.
func (d *Draft) Remove() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	defer d.charge(0)
	return d.end(tempSuffix, journalSuffix, dataSuffix)
}

// end closes the files and removes some.
func (d *Draft) end(suffixes ...string) (err error) {
	d.err = ErrLost
	for _, f := range []vfs.File{d.journal, d.data} {
		if f != nil {
			err = errors.Join(err, f.Close())
		}
	}
	for _, suffix := range suffixes {
		if failed := d.s.cfg.FS.Remove(d.name(suffix)); !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return err
}
