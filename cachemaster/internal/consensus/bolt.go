package consensus

import (
	"errors"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"millrace/cachemaster/internal/damage"
)

// boltStore is the library's store, but takes bbolt's panics for damage.
type boltStore struct {
	*raftboltdb.BoltStore

	path string
}

func openBolt(path string) (boltStore, error) {
	opener := damage.Opener{Buckets: []string{"conf", "logs"}}
	store, err := raftboltdb.New(raftboltdb.Options{
		Path: path,
		// The list of free pages is long after a long log was cut, and each append would write it.
		BoltOptions: &bbolt.Options{Timeout: damage.LockTimeout, OpenFile: opener.OpenFile, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType},
	})
	return boltStore{store, path}, err
}

// GetLog implements raft.LogStore.
func (s boltStore) GetLog(index uint64, entry *raft.Log) error {
	err := damage.Guard(s.path, func() error { return s.BoltStore.GetLog(index, entry) })
	if err == nil || errors.Is(err, raft.ErrLogNotFound) || errors.Is(err, bolterrors.ErrDatabaseNotOpen) || damage.In(err) != nil {
		return err
	}
	return damage.Errorf(s.path, "entry %d cannot be decoded", index)
}

// LastIndex implements raft.LogStore.
func (s boltStore) LastIndex() (last uint64, err error) {
	err = damage.Guard(s.path, func() (err error) {
		last, err = s.BoltStore.LastIndex()
		return err
	})
	return last, err
}

// StoreLogs implements raft.LogStore.
func (s boltStore) StoreLogs(entries []*raft.Log) error {
	return damage.Guard(s.path, func() error { return s.BoltStore.StoreLogs(entries) })
}

// DeleteRange implements raft.LogStore.
func (s boltStore) DeleteRange(first, last uint64) error {
	return damage.Guard(s.path, func() error { return s.BoltStore.DeleteRange(first, last) })
}

// Set implements raft.StableStore.
func (s boltStore) Set(key, value []byte) error {
	return damage.Guard(s.path, func() error { return s.BoltStore.Set(key, value) })
}

// Get implements raft.StableStore.
func (s boltStore) Get(key []byte) (value []byte, err error) {
	err = damage.Guard(s.path, func() (err error) {
		value, err = s.BoltStore.Get(key)
		return err
	})
	return value, err
}
