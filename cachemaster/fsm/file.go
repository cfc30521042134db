package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"millrace/cachemaster/internal/damage"
	"millrace/cachemaster/internal/records"
)

const (
	metaKey = "state"
	// mapSize is the address space that the file is mapped into, in bytes:
	// enough for 100 million inodes, since a file that outgrows it makes
	// a write wait for the end of a snapshot that is being streamed.
	// smallMapSize is for a process whose address space is limited.
	mapSize      = 64 << 30
	smallMapSize = 256 << 20
	// verifiedAtStart is the size up to which a file is verified before it is used, in bytes. A larger one
	// would delay the start, and relies on the checksums of its records.
	verifiedAtStart = 256 << 20
)

// meta is the part of the state that is no table.
type meta struct {
	Format         int    `json:"format"`
	Index          uint64 `json:"index"`
	Term           uint64 `json:"term"`
	ClusterID      string `json:"cluster_id"`
	MountsVersion  uint64 `json:"mounts_version"`
	LastMountID    uint64 `json:"last_mount_id"`
	PlacementEpoch uint64 `json:"placement_epoch"`
	WholeFileLimit int64  `json:"whole_file_limit"`
	JobsIndex      uint64 `json:"jobs_index"`
	// Summaries says that those of package records are current. An earlier release drops it.
	Summaries bool `json:"summaries"`

	Features []UsedFeature `json:"features,omitempty"` // of formatFeatures
}

func metaOf(s *State) meta {
	return meta{
		Format: s.format(), Index: s.Index, Term: s.Term, ClusterID: s.ClusterID,
		MountsVersion: s.MountsVersion, LastMountID: s.LastMountID,
		PlacementEpoch: s.PlacementEpoch, WholeFileLimit: s.WholeFileLimit, JobsIndex: s.JobsIndex,
		Summaries: true, Features: s.Features,
	}
}

// openState opens a file, and reads the state from it. It verifies a file of up to so many bytes; 0 is for any.
// Nothing is written to one that is refused.
func openState(path string, verifyUpTo int64) (*bbolt.DB, *State, error) {
	db, err := openFile(path, verifyUpTo)
	if err != nil {
		return nil, nil, fmt.Errorf("open state machine %s: %w", path, err)
	}
	st := emptyState()
	err = commit(db, func(tx *bbolt.Tx) error {
		if err := admit(tx, verifyUpTo); err != nil {
			return err
		}
		return cmp.Or(st.read(tx), records.Prepare(tx))
	})
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("open state machine %s: %w", path, err), db.Close())
	}
	return db, st, nil
}

func openFile(path string, verifyUpTo int64) (db *bbolt.DB, err error) {
	var file *os.File
	options := &bbolt.Options{Timeout: damage.LockTimeout, FreelistType: bbolt.FreelistMapType, InitialMmapSize: mapSize}
	options.OpenFile = func(name string, flag int, perm fs.FileMode) (_ *os.File, err error) {
		file, err = damage.Opener{MaxBytes: verifyUpTo}.OpenFile(name, flag, perm)
		return file, err
	}
	err = damage.Guard(path, func() (err error) {
		if db, err = bbolt.Open(path, 0o600, options); errors.Is(err, syscall.ENOMEM) {
			options.InitialMmapSize = smallMapSize
			db, err = bbolt.Open(path, 0o600, options)
		}
		return err
	})
	if errors.Is(err, bolterrors.ErrInvalid) || errors.Is(err, bolterrors.ErrChecksum) {
		err = damage.Errorf(path, "%v", err)
	}
	if err != nil && file != nil {
		_ = file.Close() // which bbolt has done, unless it panicked
	}
	return db, err
}

// commit is DB.Update, but takes bbolt's panics for damage.
func commit(db *bbolt.DB, change func(*bbolt.Tx) error) error {
	tx, err := db.Begin(true)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // it fails after a commit
	if err := change(tx); err != nil {
		return err
	}
	return damage.Guard(db.Path(), tx.Commit)
}

// admit verifies a file, or gives summaries to one that an earlier release has written last.
func admit(tx *bbolt.Tx, verifyUpTo int64) error {
	var m meta
	var found bool
	err := damage.Guard(tx.DB().Path(), func() (err error) {
		if bucket := tx.Bucket([]byte(tableMeta)); bucket != nil {
			if b := bucket.Get([]byte(metaKey)); b != nil {
				found = true
				m, err = decode[meta](tx, tableMeta, b)
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	if found && !m.Summaries && !slices.ContainsFunc(m.Features, func(f UsedFeature) bool { return f.Name == featureChecksums }) {
		if err := m.readable(); err != nil {
			return err
		}
		m.Summaries = true
		w := &txWriter{tx: tx, err: records.Adopt(tx)}
		w.put(tableMeta, metaKey, m)
		return w.err
	}
	// First, since what a later release has written would seem damaged.
	if _, err := loadMeta(tx); err != nil {
		return err
	}
	if unchecked, err := uncheckedTables(tx); err != nil || len(unchecked) == 0 && verifyUpTo > 0 && tx.Size() > verifyUpTo {
		return err
	}
	return records.Verify(tx, nil)
}

// read fills an empty state.
func (s *State) read(tx *bbolt.Tx) error {
	m, err := loadMeta(tx)
	if err != nil {
		return err
	}
	s.Index, s.Term, s.ClusterID = m.Index, m.Term, m.ClusterID
	s.MountsVersion, s.LastMountID = m.MountsVersion, m.LastMountID
	s.PlacementEpoch, s.WholeFileLimit, s.JobsIndex = m.PlacementEpoch, m.WholeFileLimit, m.JobsIndex
	s.Features = m.Features
	for _, t := range tables() {
		err = errors.Join(err, t.load(tx, s))
	}
	return err
}

// loadMeta returns the meta record, the zero one of a new file, and refuses
// that of a file which this build cannot read.
func loadMeta(tx *bbolt.Tx) (m meta, err error) {
	t := records.Open(tx, tableMeta)
	if err := t.Verify(nil); err != nil {
		return m, err
	}
	b := t.Get([]byte(metaKey))
	if b == nil {
		return m, t.Err()
	}
	if m, err = decode[meta](tx, tableMeta, b); err != nil {
		return m, err
	}
	return m, m.readable()
}
