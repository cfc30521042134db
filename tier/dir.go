package tier

import (
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"millrace/block"
)

// baseCharge is what the directory itself takes, in blocks: four directories,
// format, lock, and some to spare for a held/ of a few hundred names.
const baseCharge = 16

// dir is one cache directory: which parts are on its disk, and in which order they are evicted.
type dir struct {
	volume

	store *Store
	num   uint8 // in Store.byNumber
	slow  bool  // there is a faster tier

	queue      policy // the eviction order of what this worker owns
	replicas   replicas
	kept       kept
	superseded supersededParts

	files  fileCache
	leaves leaves
	fills  fillLocks
	copies copies
	held   heldFiles
	untidy untidyParts

	indexSpace indexSpace
	unproven   unproven
	unsynced   atomic.Int64 // bytes written since the last checkpoint

	// gate keeps a rotation of the log from coming between a record and its effect: whoever
	// appends a record holds it shared until memory says the same.
	gate     sync.RWMutex
	evictMu  sync.Mutex // one goroutine evicts at a time
	searchMu sync.Mutex // one load job does a long search at a time; no other lock is held

	upkeepMu    sync.Mutex // checkpoint, compaction, close; guards the following
	offline     bool       // forgotten after a failure
	logLost     bool       // the log's segment may have lost records
	snapshotDue bool       // and no snapshot was written since
	snapshot    int64      // bytes of the last snapshot
}

// indexSpace is what the ledger is charged for each file of the index.
type indexSpace struct {
	mu    sync.Mutex
	files map[string]int64
}

func newDir(cfg Config, num uint8, s *Store) *dir {
	d := &dir{
		cfg: cfg, fs: s.opts.FS, log: s.log.With(slog.String("dir", cfg.Dir)), root: filepath.Clean(cfg.Dir),
		block: defaultBlock, down: make(chan struct{}),
		store: s, num: num, queue: &paced{},
		leaves:     leaves{block: defaultBlock},
		files:      fileCache{limit: cfg.OpenFiles},
		indexSpace: indexSpace{files: map[string]int64{}},
		copies:     copies{parts: map[block.FileID]*part{}},
		fills:      fillLocks{busy: map[partPage]chan struct{}{}},
		unproven:   unproven{suspect: map[partPage]time.Time{}, due: make(chan struct{}, 1)},
	}
	d.held.volume = &d.volume
	if cfg.Advice == RistrettoAdvice {
		d.queue = newAdvised(newRistretto, func() int64 { return d.ledger.state().limit }, d.log)
	}
	return d
}

// open opens the volume for this directory's store.
func (d *dir) open() error {
	err := d.volume.open(d.store.opts.ClusterID, d.store.opts.BootID)
	d.leaves.block = d.block
	return err
}

// partsAndCopies yields every part that may be in the directory, and also those of others. Copies come
// first: one that is finished meanwhile is in the store's maps by then.
func (d *dir) partsAndCopies(yield func(*part) bool) {
	for _, p := range d.copies.all() {
		if !yield(p) {
			return
		}
	}
	d.store.parts(yield)
}

// refreshLimits asks the file system how much of it may be taken now.
func (d *dir) refreshLimits() {
	space, err := d.fs.Statfs(d.root)
	if err != nil {
		d.ioError("statfs", err)
		return
	}
	st := d.ledger.state()
	keep := int64(float64(space.Total) * d.cfg.FreeShare)
	limit := min(d.capacity(), st.used-st.reserved+space.Free-keep)
	inodes := int64(1 << 62)
	if space.TotalInodes > 0 {
		inodes = st.inodes + space.FreeInodes - int64(float64(space.TotalInodes)*d.cfg.FreeShare)
	}
	d.ledger.setLimit(limit, inodes)
}

func (d *dir) status() DirStatus {
	out := DirStatus{Medium: d.cfg.Medium, Dir: d.root, Capacity: int64(d.cfg.Capacity), Syncs: int64(d.unproven.syncs.Load()), State: StateOK, Reason: d.failure()}
	switch {
	case d.store.closed.Load():
		out.State = StateClosed
	case out.Reason != nil:
		out.State = StateFailed // of what it has nothing is known
	default:
		st := d.ledger.state()
		out.Limit, out.Used, out.Held = max(st.limit, 0), st.used, st.held
		out.Replicas = d.replicas.bytes()
		out.Pinned, out.PinLimit = d.pinnedBytes(), d.pinLimit()
	}
	return out
}
