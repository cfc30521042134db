package fsm

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/vfs"
)

// The buckets of the file.
const (
	tableMeta    = "meta"
	tableMounts  = "mounts"  // namespace path -> Mount
	tableWorkers = "workers" // worker ID -> Worker
	tableMasters = "masters" // master ID -> Master
	tableJobs    = "jobs"    // job ID -> Job
	tableKeys    = "keys"    // idempotency key -> keyRecord
	tableOrder   = "order"   // log index, big-endian -> idempotency key
)

const (
	metaKey = "state"
	// maxKeys bounds the idempotency keys that are remembered; the oldest are
	// forgotten first.
	maxKeys = 4096
	// openTimeout bounds the wait for another process's lock on the file.
	openTimeout = 2 * time.Second
	// mapSize is the address space that the file is mapped into, in bytes:
	// enough for 100 million inodes, since a file that outgrows it makes
	// a write wait for the end of a snapshot that is being streamed.
	// smallMapSize is for a process whose address space is limited.
	mapSize      = 64 << 30
	smallMapSize = 256 << 20
)

// meta is the part of the state that is no table.
type meta struct {
	Format           int    `json:"format"`
	Index            uint64 `json:"index"`
	Term             uint64 `json:"term"`
	ClusterID        string `json:"cluster_id"`
	MountsVersion    uint64 `json:"mounts_version"`
	LastMountID      uint64 `json:"last_mount_id"`
	InvalidatedIndex uint64 `json:"invalidated_index"`
	PlacementEpoch   uint64 `json:"placement_epoch"`
	WholeFileLimit   int64  `json:"whole_file_limit"`
	JobsIndex        uint64 `json:"jobs_index"`

	Features []UsedFeature `json:"features,omitempty"` // of formatFeatures
}

type keyRecord struct {
	Index  uint64 `json:"index"`
	Result Result `json:"result"`
}

// Store is the state machine and its file. It implements raft.BatchingFSM,
// whose methods Raft calls one at a time; State and Failed may be called at
// any time by anyone.
type Store struct {
	path     string
	onChange func(old, next *State)

	// The locks are taken in this order.
	applying sync.Mutex   // held by whoever changes the state or the file
	mu       sync.RWMutex // held for writing while db is replaced or closed
	treesMu  sync.RWMutex // held for writing, with applying, to change overlay; taken before a read transaction

	db      *bbolt.DB
	overlay tree.Overlay
	lagging bool             // the file lacks applied entries, if only their index; guarded by applying
	writing *backgroundWrite // nil if there is none; guarded by applying
	state   atomic.Pointer[State]

	failOnce sync.Once
	failed   chan struct{}
	failure  error // set before failed is closed
}

var _ raft.BatchingFSM = (*Store)(nil)

// Open opens or creates the file at path. onChange is told, on Raft's
// goroutine, of each new state after it is on disk, unless only the trees have
// changed; it must be fast and may be nil.
func Open(path string, onChange func(old, next *State)) (*Store, error) {
	s := &Store{path: path, onChange: onChange, failed: make(chan struct{})}
	db, err := openFile(path)
	if err != nil {
		return nil, err
	}
	st, err := load(db)
	if err != nil {
		return nil, errors.Join(errs.Wrap(err, "open state machine", path), db.Close())
	}
	s.db = db
	s.state.Store(st)
	return s, nil
}

func openFile(path string) (*bbolt.DB, error) {
	options := &bbolt.Options{Timeout: openTimeout, FreelistType: bbolt.FreelistMapType, InitialMmapSize: mapSize, OpenFile: vfs.OpenOnDisk}
	db, err := bbolt.Open(path, 0o600, options)
	if errors.Is(err, syscall.ENOMEM) {
		options.InitialMmapSize = smallMapSize
		db, err = bbolt.Open(path, 0o600, options)
	}
	if err != nil {
		return nil, fmt.Errorf("open state machine %s: %w", path, err)
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		if _, err := loadMeta(tx); err != nil {
			return err // before anything is written
		}
		for _, b := range []string{tableMeta, tableMounts, tableWorkers, tableMasters, tableJobs, tableKeys, tableOrder} {
			if _, err := tx.CreateBucketIfNotExists([]byte(b)); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open state machine %s: %w", path, err), db.Close())
	}
	return db, nil
}

// State returns the current state.
func (s *Store) State() *State { return s.state.Load() }

// Failed is closed when the machine has stopped for a reason that Err gives.
// It applies nothing more; the process should end.
func (s *Store) Failed() <-chan struct{} { return s.failed }

// Err returns why the machine stopped, or nil.
func (s *Store) Err() error {
	select {
	case <-s.failed:
		return s.failure
	default:
		return nil
	}
}

// fail stops the machine. The error of all that it is asked from then on is
// errs.Unavailable: the entry is in the log, and the other masters have it.
func (s *Store) fail(err error) error {
	s.failOnce.Do(func() {
		s.failure = errs.E(errs.Unavailable, "", "", err)
		close(s.failed)
	})
	return s.failure
}

// Answered returns the answer to an earlier command of the same kind and the
// same idempotency key, if one succeeded and is remembered.
func (s *Store) Answered(c Command) (r Result, ok bool, err error) {
	if c.Key == "" {
		return Result{}, false, nil
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	err = s.db.View(func(tx *bbolt.Tx) (err error) {
		r, ok, err = (&txWriter{tx: tx}).answered(c.scope())
		return err
	})
	return r, ok, err
}

// Close closes the file. Raft must have ended.
func (s *Store) Close() error {
	s.applying.Lock()
	defer s.applying.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	var err error
	if s.finishWrite() == nil {
		err = s.flush()
	}
	return errors.Join(err, s.db.Close())
}

// Apply applies one entry.
func (s *Store) Apply(l *raft.Log) any { return s.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies the entries in one transaction, or to the overlay if they
// change only the trees. Its answers are of type Result, in the entries' order.
func (s *Store) ApplyBatch(logs []*raft.Log) []any {
	answers := make([]any, len(logs))
	if err := s.Err(); err != nil {
		return fill(answers, err)
	}
	s.applying.Lock()
	defer s.applying.Unlock()
	s.mu.RLock()
	defer s.mu.RUnlock()
	old := s.State()
	next := new(*old)
	apply := func(w *txWriter) (err error) {
		for i, l := range logs {
			if answers[i], err = applyLog(next, w, l); err != nil {
				break
			}
		}
		return err
	}
	var err error
	others := slices.ContainsFunc(logs, func(l *raft.Log) bool { return !isTreeOp(l) })
	if others {
		next = old.clone()
		err = s.update(next, apply)
	} else {
		err = s.updateOverlay(next, apply)
	}
	if err != nil {
		return fill(answers, s.fail(fmt.Errorf("apply log entries %d to %d: %w", logs[0].Index, logs[len(logs)-1].Index, err)))
	}
	s.state.Store(next)
	if others && s.onChange != nil {
		s.onChange(old, next)
	}
	return answers
}

func fill(answers []any, err error) []any {
	for i := range answers {
		answers[i] = Result{Err: err}
	}
	return answers
}

// applyLog applies one entry to next; its error stops the machine.
func applyLog(next *State, w *txWriter, l *raft.Log) (Result, error) {
	if l.Index <= next.Index { // replayed: nobody waits for its answer
		if isTreeOp(l) {
			return Result{}, nil
		}
		return Result{}, checkReplayed(next, l.Data, l.Index)
	}
	w.before, w.index = next.Index, l.Index
	next.Index, next.Term = l.Index, l.Term
	if l.Type != raft.LogCommand {
		return Result{}, nil
	}
	if isTreeOp(l) {
		return applyTreeOp(w, l)
	}
	c, err := DecodeCommand(l.Data)
	if err != nil {
		return Result{}, fmt.Errorf("entry %d: %w", l.Index, err)
	}
	if c.BeginEpoch != nil && !next.Contains(c.BeginEpoch.After) {
		return Result{}, errOtherHistory
	}
	apply := c.changes()[0] // DecodeCommand has checked that there is one
	if c.Key == "" {
		return apply(next, w, l.Index), nil
	}
	if r, ok, err := w.answered(c.scope()); ok || err != nil {
		return r, err
	}
	r := apply(next, w, l.Index)
	if r.Err == nil {
		w.remember(c.scope(), l.Index, r)
	}
	return r, nil
}

func metaOf(s *State) meta {
	return meta{
		Format: s.format(), Index: s.Index, Term: s.Term, ClusterID: s.ClusterID,
		MountsVersion: s.MountsVersion, LastMountID: s.LastMountID, InvalidatedIndex: s.InvalidatedIndex,
		PlacementEpoch: s.PlacementEpoch, WholeFileLimit: s.WholeFileLimit, JobsIndex: s.JobsIndex,
		Features: s.Features,
	}
}

// txWriter writes records in one transaction and keeps the first error.
type txWriter struct {
	tx    *bbolt.Tx
	store *Store // for the trees
	// index is that of the entry that is being applied, and before that of the last one.
	index, before uint64
	err           error
}

func (w *txWriter) previous() uint64 { return w.before }

func (w *txWriter) put(table, key string, v any) {
	if w.err != nil {
		return
	}
	b, err := json.Marshal(v)
	if err != nil {
		w.err = err
		return
	}
	// The table of a feature is made for its first record.
	bucket, err := w.tx.CreateBucketIfNotExists([]byte(table))
	if err == nil {
		err = bucket.Put([]byte(key), b)
	}
	w.err = err
}

func (w *txWriter) remove(table, key string) {
	if bucket := w.tx.Bucket([]byte(table)); bucket != nil && w.err == nil {
		w.err = bucket.Delete([]byte(key))
	}
}

func (w *txWriter) update(change func(*bbolt.Tx) error) {
	if w.err == nil {
		w.err = change(w.tx)
	}
}

func (w *txWriter) answered(key string) (Result, bool, error) {
	b := w.tx.Bucket([]byte(tableKeys)).Get([]byte(key))
	if b == nil {
		return Result{}, false, nil
	}
	var r keyRecord
	if err := json.Unmarshal(b, &r); err != nil {
		return Result{}, false, fmt.Errorf("idempotency key %q: %w", key, err)
	}
	return r.Result, true, nil
}

// remember keeps the answer to key and forgets the oldest above maxKeys.
func (w *txWriter) remember(key string, index uint64, r Result) {
	w.put(tableKeys, key, keyRecord{Index: index, Result: r})
	order := w.tx.Bucket([]byte(tableOrder))
	if w.err != nil {
		return
	}
	if w.err = order.Put(binary.BigEndian.AppendUint64(nil, index), []byte(key)); w.err != nil {
		return
	}
	// One key is added at a time, so at most one is too many. The sequence of
	// the bucket counts those that are there.
	n := order.Sequence() + 1
	if n > maxKeys {
		c := order.Cursor()
		if k, oldest := c.First(); k != nil {
			w.remove(tableKeys, string(oldest))
			if w.err == nil {
				w.err = c.Delete()
			}
			n--
		}
	}
	if w.err == nil {
		w.err = order.SetSequence(n)
	}
}

// load reads the state out of the file.
func load(db *bbolt.DB) (*State, error) {
	s := emptyState()
	if err := db.View(s.read); err != nil {
		return nil, err
	}
	return s, nil
}

// read fills an empty state.
func (s *State) read(tx *bbolt.Tx) error {
	m, err := loadMeta(tx)
	if err != nil {
		return err
	}
	s.Index, s.Term, s.ClusterID = m.Index, m.Term, m.ClusterID
	s.MountsVersion, s.LastMountID, s.InvalidatedIndex = m.MountsVersion, m.LastMountID, m.InvalidatedIndex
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
	bucket := tx.Bucket([]byte(tableMeta))
	if bucket == nil {
		return m, nil
	}
	b := bucket.Get([]byte(metaKey))
	if b == nil {
		return m, nil
	}
	if err := json.Unmarshal(b, &m); err != nil {
		return m, fmt.Errorf("%s: %w", tableMeta, err)
	}
	return m, m.readable()
}

// each calls f for each record of a table, in the order of the keys.
func each[V any](tx *bbolt.Tx, table string, f func(V)) error {
	bucket := tx.Bucket([]byte(table))
	if bucket == nil {
		return nil
	}
	return bucket.ForEach(func(k, b []byte) error {
		var v V
		if err := json.Unmarshal(b, &v); err != nil {
			return fmt.Errorf("%s %q: %w", table, k, err)
		}
		f(v)
		return nil
	})
}
