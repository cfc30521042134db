package segment

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"syscall"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/vfs"
)

// ErrFull says that a segment has no space for an append.
var ErrFull = errors.New("the segment is full")

// Writer appends to one replica. It is safe for concurrent use.
type Writer struct {
	store       *Store
	segment, id uint64
	compaction  bool
	losses      int64 // of the store, when the file was made

	syncing sync.Mutex // taken before mu
	synced  int64      // guarded by syncing

	mu     sync.Mutex
	file   vfs.File
	length int64 // of the file
	data   int64 // bytes in its records
	failed error // why it takes and confirms nothing more
	torn   bool  // a write has failed, and may have left good records behind length
}

// Size returns the length of the replica, and that of the data in its records.
func (w *Writer) Size() (length, data int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.length, w.data
}

// Append adds p, which is not empty, for the file with that inode. The span begins at offset 0.
// After a failed write the segment counts as full: no position ever has two different records.
func (w *Writer) Append(inode uint64, p []byte) (block.Span, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := int64(len(p))
	if w.failed != nil || w.torn || w.data+n > block.MaxSegment {
		return block.Span{}, cmp.Or(w.failed, ErrFull)
	}
	end, err := w.length, w.checkSpace(p)
	if err == nil {
		end, err = w.write(inode, p)
		w.torn = err != nil
	}
	if err != nil {
		return block.Span{}, diskError("write segment", w.store.name(w.id), err)
	}
	span := block.Span{Length: n, Segment: w.segment, Position: w.length, Stride: min(n, block.MaxRecord)}
	w.length, w.data = end, w.data+n
	return span, nil
}

// AppendRecords adds whole records, which another replica has at the same position.
func (w *Writer) AppendRecords(records []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	end := w.length + int64(len(records))
	_, data, err := scanRecords(w.segment, w.length, end, records)
	switch {
	case w.failed != nil || w.data+data > block.MaxSegment:
		return cmp.Or(w.failed, ErrFull)
	case err != nil:
		return errs.E(errs.Corrupt, "write segment", w.store.name(w.id), fmt.Errorf("a record was damaged on its way: %w", err))
	}
	if err = w.checkSpace(records); err == nil {
		_, err = w.file.WriteAt(records, w.length)
	}
	if err == nil {
		w.length, w.data = end, w.data+data
	}
	return diskError("write segment", w.store.name(w.id), err)
}

func (w *Writer) checkSpace(p []byte) error {
	if free, err := w.store.free(w.compaction); err != nil || free < int64(len(p)) {
		return cmp.Or[error](err, syscall.ENOSPC)
	}
	return nil
}

func (w *Writer) write(inode uint64, p []byte) (end int64, err error) {
	end = w.length
	for data := range slices.Chunk(p, int(block.MaxRecord)) {
		if _, err := w.file.WriteAt(recordHeader(w.segment, end, inode, data), end); err != nil {
			return 0, err
		}
		if _, err := w.file.WriteAt(data, end+block.RecordHeader); err != nil {
			return 0, err
		}
		end += block.RecordHeader + int64(len(data))
	}
	return end, nil
}

// Err returns why the segment takes nothing more, or nil.
func (w *Writer) Err() error {
	_, err := w.state()
	return err
}

func (w *Writer) state() (length int64, failed error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.length, w.failed
}

// Sync makes durable what was appended before the call.
func (w *Writer) Sync() error {
	wanted, _ := w.state()
	w.syncing.Lock()
	defer w.syncing.Unlock()
	if w.synced >= wanted {
		return nil
	}
	length, err := w.state()
	if err != nil {
		return err
	}
	if err = w.file.Sync(); err == nil && w.synced == 0 {
		err = w.store.fs.SyncDir(w.store.dir)
	}
	if err == nil && w.losses != w.store.losses.Load() {
		err = fs.ErrNotExist
	}
	if err == nil {
		w.synced = length
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.failed = diskError("sync segment", w.store.name(w.id), err)
	return w.failed
}

// Uncache has the kernel drop what is synced from its cache, where a copy that nobody reads soon
// would displace what is read.
func (w *Writer) Uncache() {
	w.mu.Lock()
	defer w.mu.Unlock()
	uncache(w.file)
}

// Close closes the file, without a sync. Later calls of Sync say whether all was synced before.
func (w *Writer) Close() {
	w.syncing.Lock()
	defer w.syncing.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.file != nil {
		_ = w.file.Close() // only a sync confirms bytes
		w.file, w.failed = nil, cmp.Or(w.failed, diskError("write segment", w.store.name(w.id), fs.ErrClosed))
	}
}
