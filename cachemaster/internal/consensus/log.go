package consensus

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"millrace/cachemaster/internal/damage"
	"millrace/cachemaster/internal/wal"
	"millrace/internal/errs"
	"millrace/internal/vfs"
)

// raftLog has Raft's log, term and vote in a bbolt file, and the newest entries in a write-ahead log. The kernel
// reports a write that did not reach the disk only once, and keeps showing the lost data while it is cached:
// further writes would build on data that is not there. So after the first such failure it refuses all
// writes and the master exits; the next start reads what is on the disk.
type raftLog struct {
	*wal.Log

	bolt     boltStore
	failOnce sync.Once
	failed   chan struct{}
	failure  error // set before failed is closed

	entries, bytes atomic.Uint64 // that StoreLogs was given
	term           atomic.Uint64 // the current one; it rises before the library acts on it
}

var (
	_ raft.LogStore    = (*raftLog)(nil)
	_ raft.StableStore = (*raftLog)(nil)
)

// generationKey has that of the write-ahead log. It is absent until there is one.
const generationKey = "WALGeneration"

// openRaftLog opens the files. walAllowed is as in Deps.
func openRaftLog(dir string, walAllowed func() bool) (_ *raftLog, err error) {
	l := &raftLog{failed: make(chan struct{})}
	if l.bolt, err = openBolt(filepath.Join(dir, logFile)); err != nil {
		return nil, fmt.Errorf("open Raft log: %w", err)
	}
	generation, err := l.GetUint64([]byte(generationKey))
	if err == nil || errors.Is(err, raftboltdb.ErrKeyNotFound) {
		l.Log, err = wal.Open(wal.Deps{
			FS: vfs.OS(), Path: filepath.Join(dir, walFile), Store: l.bolt, Allowed: walAllowed, Generation: generation,
			SetGeneration: func(next uint64) error { return l.SetUint64([]byte(generationKey), next) },
		})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open Raft log: %w", err), l.bolt.Close())
	}
	return l, nil
}

// Close closes the files.
func (l *raftLog) Close() error { return errors.Join(l.Log.Close(), l.bolt.Close()) }

// checked returns the entries with their checksums.
func (l *raftLog) checked() checkedLog { return checkedLog{LogStore: l, path: l.bolt.path} }

// Failed is closed when the log takes nothing more, for a reason that Err gives.
func (l *raftLog) Failed() <-chan struct{} { return l.failed }

// Err returns why the log takes nothing more, or nil.
func (l *raftLog) Err() error {
	select {
	case <-l.failed:
		return l.failure
	default:
		return nil
	}
}

// write does one change, unless an earlier one failed.
func (l *raftLog) write(change func() error) error {
	if err := l.Err(); err != nil {
		return err
	}
	err := change()
	if err == nil || isFull(err) {
		return err
	}
	path := l.bolt.path
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		path = failed.Path
	}
	return l.fail(errs.E(errs.Unavailable, "write Raft log", path, err).WithHint("check the disk, and start the master again"))
}

// fail refuses all further writes, and returns the first reason.
func (l *raftLog) fail(err error) error {
	l.failOnce.Do(func() {
		l.failure = err
		close(l.failed)
	})
	return l.failure
}

// isFull reports whether a write was refused for lack of space: then nothing of the
// change is in the file, and the next one may succeed. That a sync says so means
// that what was written is lost.
func isFull(err error) bool {
	refused, ok := errors.AsType[*fs.PathError](err)
	return ok && refused.Op == "write" && (errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT))
}

// StoreLog implements raft.LogStore.
func (l *raftLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (l *raftLog) StoreLogs(entries []*raft.Log) error {
	for _, entry := range entries {
		l.entries.Add(1)
		l.bytes.Add(uint64(len(entry.Data)))
	}
	return l.write(func() error { return l.Log.StoreLogs(entries) })
}

func (l *raftLog) volume() volume { return volume{l.entries.Load(), l.bytes.Load()} }

// DeleteRange implements raft.LogStore.
func (l *raftLog) DeleteRange(first, last uint64) error {
	return l.write(func() error { return l.Log.DeleteRange(first, last) })
}

// Term and vote end with a mark and a checksum. Earlier releases ignore them in a number, and take
// a candidate that has them for another one, whom they refuse a second vote.
const valueMark = "\x00crc"

func valueChecksum(key, value []byte) []byte {
	return binary.BigEndian.AppendUint32([]byte(valueMark), crc32.ChecksumIEEE(slices.Concat(key, value)))
}

// Set implements raft.StableStore.
func (l *raftLog) Set(key, value []byte) error {
	return l.write(func() error { return l.bolt.Set(key, slices.Concat(value, valueChecksum(key, value))) })
}

// Get implements raft.StableStore.
func (l *raftLog) Get(key []byte) ([]byte, error) {
	stored, err := l.bolt.Get(key)
	n := bytes.LastIndex(stored, []byte(valueMark))
	if err != nil || n < 0 {
		return stored, err
	}
	if !bytes.Equal(stored[n:], valueChecksum(key, stored[:n])) {
		return nil, l.fail(damage.Errorf(l.bolt.path, "%s does not match its checksum", key))
	}
	return stored[:n], nil
}

// GetUint64 implements raft.StableStore.
func (l *raftLog) GetUint64(key []byte) (uint64, error) {
	b, err := l.Get(key)
	if err != nil {
		return 0, err
	} else if len(b) < 8 {
		return 0, l.fail(damage.Errorf(l.bolt.path, "%s is cut short", key))
	}
	return binary.BigEndian.Uint64(b), nil
}

// The keys under which Raft keeps its term and its vote.
const (
	termKey      = "CurrentTerm"
	voteTermKey  = "LastVoteTerm"
	candidateKey = "LastVoteCand"
)

// SetUint64 implements raft.StableStore. Raft panics when it cannot keep its term.
// It may go without, until the master has ended: no vote and no entry of that term
// is kept either, so that nobody was promised anything.
func (l *raftLog) SetUint64(key []byte, value uint64) error {
	if string(key) == termKey {
		l.term.Store(value)
	}
	err := l.Set(key, binary.BigEndian.AppendUint64(nil, value))
	if err != nil && string(key) == termKey && l.Err() != nil {
		return nil //nolint:nilerr // the master is told by Failed
	}
	return err
}
