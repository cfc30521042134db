package fsm

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"millrace/internal/vfs"
)

// snapshot is one read transaction: a cut of the file that later writes do
// not touch.
type snapshot struct {
	store *Store
	tx    *bbolt.Tx
}

// Snapshot begins a snapshot.
func (s *Store) Snapshot() (raft.FSMSnapshot, error) {
	tx, err := s.beginCopy()
	if err != nil {
		return nil, fmt.Errorf("begin snapshot: %w", err)
	}
	return &snapshot{store: s, tx: tx}, nil
}

// Persist streams the file as it was when the snapshot began, unless it is damaged.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	err := s.store.verify(s.tx, nil)
	if err == nil {
		_, err = s.tx.WriteTo(sink)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write snapshot: %w", err), sink.Cancel())
	}
	return sink.Close()
}

// Release ends the read transaction.
func (s *snapshot) Release() {
	// A read transaction's Rollback fails only if it has ended before.
	_ = s.tx.Rollback()
}

// Restore replaces the file by a snapshot. The new file is complete,
// verified and synced before it takes the place of the old one.
func (s *Store) Restore(r io.ReadCloser) error {
	tmp := s.path + ".restore"
	if err := writeFile(tmp, r); err != nil {
		return errors.Join(fmt.Errorf("restore snapshot: %w", err), remove(tmp))
	}
	db, next, err := openState(tmp, 0)
	if err == nil {
		err = db.Close()
	}
	if err != nil {
		return errors.Join(fmt.Errorf("restore snapshot: %w", err), remove(tmp))
	}
	s.applying.Lock()
	defer s.applying.Unlock()
	old := s.State()
	if err := s.replace(tmp); err != nil {
		return s.fail(fmt.Errorf("restore snapshot: %w", err))
	}
	s.state.Store(next)
	if s.onChange != nil {
		s.onChange(old, next)
	}
	return nil
}

// replace puts tmp in the place of the file. Closing waits for the end of the
// read transactions, that is, for a snapshot that is being streamed.
func (s *Store) replace(tmp string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	_ = s.finishWrite() // the file is given up
	s.dropOverlay()
	if err := s.db.Close(); err != nil {
		return err
	}
	err := os.Rename(tmp, s.path)
	if err == nil {
		err = vfs.OS().SyncDir(filepath.Dir(s.path))
	}
	db, openErr := openFile(s.path, verifiedAtStart)
	if openErr == nil {
		s.db = db
	}
	return errors.Join(err, openErr)
}

func writeFile(path string, r io.Reader) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

func remove(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
