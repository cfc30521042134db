package consensus

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"millrace/internal/errs"
	"millrace/internal/vfs"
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
}

var (
	_ raft.LogStore    = (*raftLog)(nil)
	_ raft.StableStore = (*raftLog)(nil)
)

func openRaftLog(dir string) (*raftLog, error) {
	l := &raftLog{path: filepath.Join(dir, logFile), failed: make(chan struct{})}
	var err error
	l.BoltStore, err = raftboltdb.New(raftboltdb.Options{
		Path: l.path,
		// The list of free pages is long after a long log was cut, and each append would write it.
		BoltOptions: &bbolt.Options{Timeout: boltTimeout, OpenFile: vfs.OpenOnDisk, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType},
	})
	if err != nil {
		return nil, fmt.Errorf("open Raft log: %w", err)
	}
	return l, nil
}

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
	err := change()
	if err == nil || isFull(err) {
		return err
	}
	l.failOnce.Do(func() {
		l.failure = errs.E(errs.Unavailable, "write Raft log", l.path, err).WithHint("check the disk, and start the master again")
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
	return l.write(func() error { return l.BoltStore.StoreLogs(entries) })
}

// DeleteRange implements raft.LogStore.
func (l *raftLog) DeleteRange(first, last uint64) error {
	return l.write(func() error { return l.BoltStore.DeleteRange(first, last) })
}

// Set implements raft.StableStore.
func (l *raftLog) Set(key, value []byte) error {
	return l.write(func() error { return l.BoltStore.Set(key, value) })
}

// termKey is under which Raft keeps its term.
const termKey = "CurrentTerm"

// SetUint64 implements raft.StableStore. Raft panics when it cannot keep its term.
// It may go without, until the master has ended: no vote and no entry of that term
// is kept either, so that nobody was promised anything.
func (l *raftLog) SetUint64(key []byte, value uint64) error {
	err := l.write(func() error { return l.BoltStore.SetUint64(key, value) })
	if err != nil && string(key) == termKey && l.Err() != nil {
		return nil //nolint:nilerr // the master is told by Failed
	}
	return err
}
