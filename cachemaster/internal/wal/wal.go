package wal

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"millrace/cachemaster/internal/damage"
	"millrace/internal/vfs"
)

// createInterval is how many appends go to the store after the file could not be created.
const createInterval = 1024

// Deps is what a log is given.
type Deps struct {
	FS   vfs.FS
	Path string
	// Store has the older entries. Each of its changes is atomic and durable, and so is SetGeneration.
	Store         raft.LogStore
	Generation    uint64
	SetGeneration func(uint64) error
	// Allowed reports whether the file may be created: no program that ignores it will open the store any more.
	// If it is nil, never.
	Allowed func() bool
}

// Log is a raft.LogStore. After a failed sync the caller must write nothing more.
type Log struct {
	deps Deps
	tail atomic.Pointer[[]*raft.Log] // the file's entries, whose indexes are consecutive

	writing    sync.Mutex // guards the following
	file       vfs.File   // nil in generation 0, or if it is missing
	generation uint64
	end        int // the sector of the next record
	postponed  int // appends until the next attempt to create the file
}

var _ raft.LogStore = (*Log)(nil)

// Open reads the file, and changes nothing. It also succeeds if the file is missing: see Complete.
func Open(deps Deps) (*Log, error) {
	l := &Log{deps: deps, generation: deps.Generation}
	l.tail.Store(new([]*raft.Log))
	f, err := deps.FS.OpenFile(deps.Path, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return l, nil
	} else if err != nil {
		return nil, err
	}
	if err := l.read(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if l.generation == 0 { // its creation was interrupted
		return l, f.Close()
	}
	l.file = f
	return l, nil
}

func (l *Log) read(f vfs.File) error {
	records, end, err := readRecords(f, l.deps.Path, l.generation)
	if err != nil {
		return err
	}
	l.end = end
	for _, record := range records {
		if !l.remember(record) {
			return damage.Errorf(l.deps.Path, "a record cannot be decoded")
		}
	}
	stored, err := l.deps.Store.LastIndex()
	if last, _ := l.LastIndex(); err == nil && last < stored { // with the same error, if any
		return damage.Errorf(l.deps.Path, "it ends with entry %d, but the rest of the Raft log with %d", last, stored)
	}
	return err
}

func (l *Log) remember(record []byte) bool {
	tail, ok := appendEntries(*l.tail.Load(), record)
	l.tail.Store(&tail)
	return ok
}

// Complete returns damage if the file is missing, and with it perhaps the newest entries.
func (l *Log) Complete() error {
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.generation > 0 && l.file == nil {
		return damage.Errorf(l.deps.Path, "it is missing")
	}
	return nil
}

// Close closes the file, which keeps its entries.
func (l *Log) Close() error {
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.file == nil {
		return nil
	}
	return l.file.Close()
}

// Discard removes the file with its entries, and returns to generation 0.
func (l *Log) Discard() error {
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.file != nil {
		_ = l.file.Close() // nothing of it is kept
		l.file = nil
	}
	if err := l.deps.FS.Remove(l.deps.Path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := l.deps.FS.SyncDir(filepath.Dir(l.deps.Path)); err != nil {
		return err
	}
	return l.begin(0)
}

// FirstIndex implements raft.LogStore. Like all readers it takes the tail first, which a checkpoint empties last.
func (l *Log) FirstIndex() (uint64, error) {
	tail := *l.tail.Load()
	first, err := l.deps.Store.FirstIndex()
	if first == 0 && len(tail) > 0 {
		first = tail[0].Index
	}
	return first, err
}

// LastIndex implements raft.LogStore.
func (l *Log) LastIndex() (uint64, error) {
	if tail := *l.tail.Load(); len(tail) > 0 {
		return tail[len(tail)-1].Index, nil
	}
	return l.deps.Store.LastIndex()
}

// GetLog implements raft.LogStore.
func (l *Log) GetLog(index uint64, entry *raft.Log) error {
	if tail := *l.tail.Load(); len(tail) > 0 && index-tail[0].Index < uint64(len(tail)) {
		*entry = *tail[index-tail[0].Index]
		return nil
	}
	return l.deps.Store.GetLog(index, entry)
}

// StoreLog implements raft.LogStore.
func (l *Log) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore. Entries that the file cannot hold, or that do not continue the log, go to the store.
func (l *Log) StoreLogs(entries []*raft.Log) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	if err := l.create(); err != nil {
		return err
	}
	last, err := l.LastIndex()
	if err != nil {
		return err
	}
	sectors := sectorsFor(recordLength(entries))
	direct := l.file == nil || sectors > fileSectors || !continues(last, entries)
	if direct || l.end+sectors > fileSectors {
		if err := l.checkpoint(); err != nil {
			return err
		}
	}
	if direct {
		return l.deps.Store.StoreLogs(entries)
	}
	record := encodeEntries(entries)
	if err := writeRecord(l.file, l.generation, l.end, record); err != nil {
		l.end = fileSectors // the next generation makes void whatever was written
		return err
	}
	l.end += sectors
	l.remember(record)
	return nil
}

func continues(last uint64, entries []*raft.Log) bool {
	for _, e := range entries {
		if last++; e.Index != last {
			return false
		}
	}
	return true
}

// create begins generation 1 when that is allowed. The log does without a file that cannot be made, as on a full disk.
func (l *Log) create() error {
	if l.generation > 0 || l.deps.Allowed == nil || !l.deps.Allowed() {
		return nil
	}
	if l.postponed > 0 {
		l.postponed--
		return nil
	}
	f, err := createFile(l.deps.FS, l.deps.Path)
	if err != nil {
		l.postponed = createInterval
		return nil //nolint:nilerr // a failing disk fails the store too
	}
	if err := l.begin(1); err != nil {
		return errors.Join(err, f.Close())
	}
	l.file = f
	return nil
}

// DeleteRange implements raft.LogStore. Appends go on while older entries are deleted.
func (l *Log) DeleteRange(first, last uint64) error {
	if tail := *l.tail.Load(); len(tail) > 0 && tail[0].Index <= last {
		if err := l.Checkpoint(); err != nil {
			return err
		}
	}
	return l.deps.Store.DeleteRange(first, last)
}

// Checkpoint moves the file's entries to the store.
func (l *Log) Checkpoint() error {
	l.writing.Lock()
	defer l.writing.Unlock()
	return l.checkpoint()
}

// checkpoint may be interrupted between its two steps. Both places then have the same entries.
func (l *Log) checkpoint() error {
	if l.end == 0 {
		return nil
	}
	if err := l.deps.Store.StoreLogs(*l.tail.Load()); err != nil {
		return err
	}
	l.end = fileSectors // the store may come to have the next generation even if it says no
	return l.begin(l.generation + 1)
}

func (l *Log) begin(generation uint64) error {
	if err := l.deps.SetGeneration(generation); err != nil {
		return err
	}
	l.generation, l.end = generation, 0
	l.tail.Store(new([]*raft.Log))
	return nil
}
