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
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"millrace/cachemaster/internal/damage"
	"millrace/internal/errs"
)

// raftLog is the file of Raft's log, term and vote. The kernel reports a write that did not
// reach the disk only once, and keeps showing the lost data while it is cached: further writes
// would build on data that is not there. So after the first such failure the file refuses all
// writes and the master exits; the next start reads what is on the disk.
type raftLog struct {
	*raftboltdb.BoltStore

	path     string
	failOnce sync.Once
	failed   chan struct{}
	failure  error // set before failed is closed

	entries, bytes atomic.Uint64 // that StoreLogs was given
}

var (
	_ raft.LogStore    = (*raftLog)(nil)
	_ raft.StableStore = (*raftLog)(nil)
)

func openRaftLog(dir string) (*raftLog, error) {
	l := &raftLog{path: filepath.Join(dir, logFile), failed: make(chan struct{})}
	opener := damage.Opener{Buckets: []string{"conf", "logs"}}
	var err error
	l.BoltStore, err = raftboltdb.New(raftboltdb.Options{
		Path: l.path,
		// The list of free pages is long after a long log was cut, and each append would write it.
		BoltOptions: &bbolt.Options{Timeout: damage.LockTimeout, OpenFile: opener.OpenFile, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType},
	})
	if err != nil {
		return nil, fmt.Errorf("open Raft log: %w", err)
	}
	return l, nil
}

// checked returns the entries with their checksums.
func (l *raftLog) checked() checkedLog { return checkedLog{LogStore: l, path: l.path} }

// Failed is closed when the file takes nothing more, for a reason that Err gives.
func (l *raftLog) Failed() <-chan struct{} { return l.failed }

// Err returns why the file takes nothing more, or nil.
func (l *raftLog) Err() error {
	select {
	case <-l.failed:
		return l.failure
	default:
		return nil
	}
}

// write does one change of the file, unless an earlier one failed.
func (l *raftLog) write(change func() error) error {
	if err := l.Err(); err != nil {
		return err
	}
	err := damage.Guard(l.path, change)
	if err == nil || isFull(err) {
		return err
	}
	return l.fail(errs.E(errs.Unavailable, "write Raft log", l.path, err).WithHint("check the disk, and start the master again"))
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

// GetLog implements raft.LogStore.
func (l *raftLog) GetLog(index uint64, entry *raft.Log) error {
	err := damage.Guard(l.path, func() error { return l.BoltStore.GetLog(index, entry) })
	if err == nil || errors.Is(err, raft.ErrLogNotFound) || errors.Is(err, bolterrors.ErrDatabaseNotOpen) || damage.In(err) != nil {
		return err
	}
	return damage.Errorf(l.path, "entry %d cannot be decoded", index)
}

// StoreLog implements raft.LogStore.
func (l *raftLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (l *raftLog) StoreLogs(entries []*raft.Log) error {
	for _, entry := range entries {
		l.entries.Add(1)
		l.bytes.Add(uint64(len(entry.Data)))
	}
	return l.write(func() error { return l.BoltStore.StoreLogs(entries) })
}

func (l *raftLog) volume() volume { return volume{l.entries.Load(), l.bytes.Load()} }

// DeleteRange implements raft.LogStore.
func (l *raftLog) DeleteRange(first, last uint64) error {
	return l.write(func() error { return l.BoltStore.DeleteRange(first, last) })
}

// Term and vote end with a mark and a checksum. Earlier releases ignore them in a number, and take
// a candidate that has them for another one, whom they refuse a second vote.
const valueMark = "\x00crc"

func valueChecksum(key, value []byte) []byte {
	return binary.BigEndian.AppendUint32([]byte(valueMark), crc32.ChecksumIEEE(slices.Concat(key, value)))
}

// Set implements raft.StableStore.
func (l *raftLog) Set(key, value []byte) error {
	return l.write(func() error { return l.BoltStore.Set(key, slices.Concat(value, valueChecksum(key, value))) })
}

// Get implements raft.StableStore.
func (l *raftLog) Get(key []byte) (stored []byte, err error) {
	err = damage.Guard(l.path, func() (err error) {
		stored, err = l.BoltStore.Get(key)
		return err
	})
	n := bytes.LastIndex(stored, []byte(valueMark))
	if err != nil || n < 0 {
		return stored, err
	}
	if !bytes.Equal(stored[n:], valueChecksum(key, stored[:n])) {
		return nil, l.fail(damage.Errorf(l.path, "%s does not match its checksum", key))
	}
	return stored[:n], nil
}

// GetUint64 implements raft.StableStore.
func (l *raftLog) GetUint64(key []byte) (uint64, error) {
	b, err := l.Get(key)
	if err != nil {
		return 0, err
	} else if len(b) < 8 {
		return 0, l.fail(damage.Errorf(l.path, "%s is cut short", key))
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
	err := l.Set(key, binary.BigEndian.AppendUint64(nil, value))
	if err != nil && string(key) == termKey && l.Err() != nil {
		return nil //nolint:nilerr // the master is told by Failed
	}
	return err
}
