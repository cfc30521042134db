// Package index reads and writes the files of a cache directory's index: log segments and
// snapshots, which hold checksummed records. tier/FORMAT.md specifies them. What the records
// mean for the cache, and who pays for their space, is the business of package tier.
//
// Invariants:
//   - Append returns when its records are in the kernel. A failed append leaves no bytes that a
//     later one could turn into a record; if that cannot be ensured, the log accepts no more.
//   - A reader stops at the first damaged frame, and its memory is bounded whatever the input.
//   - A record or header of a newer release is an error, never damage to be cut off.
package index

import (
	"errors"
	"fmt"
	"os"
	"sync"

	"millrace/internal/errs"
	"millrace/internal/vfs"
)

// Log appends records to the current segment; concurrent appends share one write. The
// exported fields are set before its first use. It is safe for concurrent use.
type Log struct {
	FS    vfs.FS
	Dir   string
	Chunk int64 // unit of preallocation, in bytes
	Boot  [16]byte

	mu  sync.Mutex // guards cur
	cur *batch

	writeMu   sync.Mutex // one write at a time; guards the rest; taken before mu
	file      vfs.File
	seq       uint64
	off       int64  // where the next record goes
	allocated int64  // up to where the segment is preallocated
	since     int64  // bytes appended since the last snapshot
	broken    error  // set when what the segment holds is no longer known
	early     []byte // records of the recovery, before there is a segment
}

type batch struct {
	buf     []byte
	written bool
	err     error
}

// Position is a place in the log: all records before it.
type Position struct {
	Segment uint64
	Offset  int64
}

// After reports whether p lies behind q.
func (p Position) After(q Position) bool {
	return p.Segment > q.Segment || p.Segment == q.Segment && p.Offset > q.Offset
}

// NewSegment creates segment seq with its header and a first chunk of space.
// The caller has charged the chunk.
func (l *Log) NewSegment(seq uint64) (vfs.File, error) {
	name := SegmentName(l.Dir, seq)
	f, err := l.FS.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	// A file system that cannot preallocate still works; only a full disk
	// then refuses the records of evictions.
	if err = f.Fallocate(0, l.Chunk); errors.Is(err, errors.ErrUnsupported) {
		err = nil
	}
	if err == nil {
		_, err = f.WriteAt(Header{Magic: SegmentMagic, Seq: seq, Boot: l.Boot}.Encode(), 0)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close(), l.FS.Remove(name))
	}
	return f, nil
}

// Use makes f the current segment and returns the one before it, if any. The
// caller keeps appends away meanwhile.
func (l *Log) Use(f vfs.File, seq uint64) (old vfs.File) {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	old = l.file
	l.file, l.seq, l.off, l.allocated = f, seq, HeaderSize, l.Chunk
	l.broken = nil
	return old
}

// Append writes frames, which are whole, and returns when they are written.
func (l *Log) Append(frames []byte) error {
	l.mu.Lock()
	b := l.cur
	if b == nil {
		b = &batch{}
		l.cur = b
	}
	b.buf = append(b.buf, frames...)
	l.mu.Unlock()

	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	if b.written {
		return b.err
	}
	l.mu.Lock()
	l.cur = nil // later appends start another batch
	l.mu.Unlock()
	b.err = l.write(b.buf)
	b.written, b.buf = true, nil
	return b.err
}

// write puts buf at the end of the segment. writeMu is held.
func (l *Log) write(buf []byte) error {
	if l.broken != nil {
		return l.broken
	}
	if l.file == nil {
		l.early = append(l.early, buf...)
		return nil
	}
	if _, err := l.file.WriteAt(buf, l.off); err != nil {
		// What was written of it must not come to life when later records
		// are written over its start.
		if cut := l.file.Truncate(l.off); cut != nil {
			l.broken = errs.E(errs.Unavailable, "append to index", SegmentName(l.Dir, l.seq), errors.Join(err, cut))
		}
		l.allocated = min(l.allocated, l.off) // the truncation freed the preallocated rest
		return fmt.Errorf("append to index: %w", err)
	}
	l.off += int64(len(buf))
	l.since += int64(len(buf))
	return nil
}

// Resume says what the recovery found: the last sequence, and the bytes of log since the last
// snapshot. It is called before the first segment is made.
func (l *Log) Resume(seq uint64, grown int64) { l.seq, l.since = seq, grown }

// Start writes what was appended before the first segment, and makes that segment durable. It
// must come before anything is cached: after a power cut, the clean end of an earlier run
// must not be taken for the end of this one.
func (l *Log) Start() error {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	early := l.early
	l.early = nil
	if len(early) > 0 {
		if err := l.write(early); err != nil {
			return err
		}
	}
	if err := l.file.Sync(); err != nil {
		return err
	}
	return l.FS.SyncDir(l.Dir)
}

// Position returns the end of the log.
func (l *Log) Position() Position {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	return Position{l.seq, l.off}
}

// Left returns the bytes of preallocated space that are not yet written.
func (l *Log) Left() int64 {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	return l.allocated - l.off
}

// Extend gives the segment one more chunk of space, which the caller charged.
func (l *Log) Extend() error {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	if l.broken != nil {
		return l.broken
	}
	start := max(l.allocated, l.off)
	if err := l.file.Fallocate(start, l.Chunk); err != nil && !errors.Is(err, errors.ErrUnsupported) {
		// A full disk may have given a part of it.
		return errors.Join(fmt.Errorf("extend index: %w", err), l.file.PunchHole(start, l.Chunk))
	}
	l.allocated = start + l.Chunk
	return nil
}

// Sync makes the segment durable.
func (l *Log) Sync() error {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	return l.file.Sync()
}

// Close closes the current segment; appends after it fail.
func (l *Log) Close() error {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	if l.file == nil {
		return nil
	}
	l.broken = errs.E(errs.Unavailable, "append to index", l.Dir, errors.New("the cache directory is closed"))
	err := l.file.Close()
	l.file = nil
	return err
}

// Failure returns why the log takes no records any more, or nil.
func (l *Log) Failure() error {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	return l.broken
}

// Grown returns the bytes appended since the last snapshot.
func (l *Log) Grown() int64 {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	return l.since
}

// Restart counts from a new snapshot on.
func (l *Log) Restart() {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	l.since = l.off
}
