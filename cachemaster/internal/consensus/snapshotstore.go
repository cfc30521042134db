package consensus

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"millrace/cachemaster/internal/damage"
)

// How the library lays out its snapshots: snapshots/TERM-INDEX-MILLISECONDS/meta.json.
const (
	snapshotsDir = "snapshots"
	metaFile     = "meta.json"
)

// snapshotStore is the library's, which has a checksum of each snapshot's content. This adds one of
// its description: the index, the term and the group's members.
type snapshotStore struct {
	raft.SnapshotStore

	dir string
	// hidden are the IDs of those whose descriptions are damaged.
	hidden []string
	// renew says that a new snapshot is needed.
	renew atomic.Bool
}

func openSnapshots(dataDir string, keep int, logger hclog.Logger) (*snapshotStore, error) {
	files, err := raft.NewFileSnapshotStoreWithLogger(dataDir, keep, logger)
	if err != nil {
		return nil, fmt.Errorf("open Raft snapshots: %w", err)
	}
	return &snapshotStore{SnapshotStore: files, dir: filepath.Join(dataDir, snapshotsDir)}, nil
}

// hideDamaged hides the snapshots whose descriptions are damaged. It also returns that damage if
// it is the newest one's, which the log may need.
func (s *snapshotStore) hideDamaged() (ofNewest error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return err
	}
	newest := uint64(0)
	for _, e := range entries {
		var term, index, millis uint64
		if _, err := fmt.Sscanf(e.Name()+"\n", "%d-%d-%d\n", &term, &index, &millis); err != nil {
			continue // it is unfinished
		}
		path := filepath.Join(s.dir, e.Name(), metaFile)
		b, err := os.ReadFile(path)
		if err != nil {
			continue // the library skips it too
		}
		if err = damage.CheckJSON(path, b); err != nil {
			s.hidden = append(s.hidden, e.Name())
		}
		if index > newest || index == newest && err == nil {
			newest, ofNewest = index, err
		}
	}
	return ofNewest
}

func (s *snapshotStore) removeHidden() error {
	for _, id := range s.hidden {
		if err := os.RemoveAll(filepath.Join(s.dir, id)); err != nil {
			return err
		}
	}
	return nil
}

// List implements raft.SnapshotStore. The library's list is cut to the number that is kept, so a
// hidden snapshot may take the place of an older one.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	all, err := s.SnapshotStore.List()
	if len(s.hidden) == 0 {
		return all, err
	}
	return slices.DeleteFunc(all, func(m *raft.SnapshotMeta) bool {
		_, err := os.Stat(filepath.Join(s.dir, m.ID)) // the damage may be in the ID
		return err != nil || slices.Contains(s.hidden, m.ID)
	}), err
}

// Open implements raft.SnapshotStore.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, content, err := s.SnapshotStore.Open(id)
	if err != nil && err.Error() == "CRC mismatch" {
		s.renew.Store(true)
		err = damage.Errorf(filepath.Join(s.dir, id), "it does not match its checksum")
	}
	return meta, content, err
}

// restoreAfter restores the newest snapshot into an FSM if it is beyond an index, and returns
// the snapshot's index; 0 if there is no such snapshot.
func (s *snapshotStore) restoreAfter(index uint64, into raft.FSM) (uint64, error) {
	newest, err := snapshotAfter(s, index)
	if newest == nil {
		return 0, err
	}
	_, snapshot, err := s.Open(newest.ID)
	if err != nil {
		return 0, fmt.Errorf("open Raft snapshot %s: %w", newest.ID, err)
	}
	defer snapshot.Close()
	return newest.Index, into.Restore(snapshot)
}

// Create implements raft.SnapshotStore.
func (s *snapshotStore) Create(v raft.SnapshotVersion, index, term uint64, group raft.Configuration, groupIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(v, index, term, group, groupIndex, t)
	if err != nil {
		return nil, err
	}
	return &snapshotSink{SnapshotSink: sink, meta: filepath.Join(s.dir, sink.ID(), metaFile)}, nil
}

type snapshotSink struct {
	raft.SnapshotSink

	meta string // empty after Close, which is called twice
}

// Close implements raft.SnapshotSink.
func (s *snapshotSink) Close() error {
	if err := s.SnapshotSink.Close(); err != nil || s.meta == "" {
		return err
	}
	if b, err := os.ReadFile(s.meta); err == nil {
		_ = damage.WriteJSON(s.meta, b) // the snapshot is complete, and works without
	}
	s.meta = ""
	return nil
}
