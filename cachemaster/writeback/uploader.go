package writeback

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/attrindex"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

const (
	// tick is how often the uploader looks for work that nobody has told it of.
	tick = 250 * time.Millisecond
	// pageKeys bounds the keys that are read in one go, during which no tree changes.
	pageKeys = 256
	// maxHints bounds the keys whose failures are remembered, and those that wait for a check.
	maxHints = 1 << 14
)

// Trees is the replicated state.
type Trees interface {
	// Mount returns the under-store of a volume; the zero value if it is unbound.
	Mount(volume uint64) fsm.Mount
	// Read calls read with the trees as they are now.
	Read(read func(*tree.Tx) error) error
	// Apply commits an operation. A refusal by the trees is an error.
	Apply(ctx context.Context, volume uint64, op *api.TreeOp) (*api.TreeResult, error)
	// Locate returns a signed request for the version that a file has, and its first extents.
	Locate(t *tree.Tx, m fsm.Mount, n tree.Inode) (*api.ExtentsRequest, *api.ExtentsReply)
	// InUse reports whether somebody may have a file open.
	InUse(n tree.Inode) bool
	// Uncover takes its empty tree from a mount that has write=back no more, unless somebody writes there.
	Uncover(ctx context.Context, m fsm.Mount) error
}

// Workers make the attempts.
type Workers interface {
	// Live returns the IDs of those that can be asked.
	Live() []string
	Upload(ctx context.Context, r *api.UploadRequest) (*api.UploadReply, error)
}

// Stores is what the leader sees of the under-stores.
type Stores interface {
	// Look asks what a path has now; only if told to, also for the attempt that has made it.
	Look(ctx context.Context, m fsm.Mount, path string, withDraft bool) (*api.StoredObject, error)
	// Abandon removes what an attempt that was cut off may have left beside its path.
	Abandon(ctx context.Context, m fsm.Mount, path, id string) error
	// Uploaded is told what a path has now, before the tree knows.
	Uploaded(m fsm.Mount, object *api.StoredObject)
	// Changed is told of paths that show something else now.
	Changed(m fsm.Mount, paths []string)
}

// Deps is what an uploader is given.
type Deps struct {
	Trees   Trees
	Workers Workers
	Stores  Stores
	Log     *slog.Logger
}

// Uploader is safe for concurrent use.
type Uploader struct {
	Deps

	// These are set before its first use.

	// Ample reports whether the workers can well keep files that are uploaded. It may be nil.
	Ample func() bool
	// Index returns the attribute index of a mount, or nil. It may be nil itself.
	Index func(fsm.Mount) *attrindex.Index
	// AwaitHistory is history.Guard.Await. It may be nil.
	AwaitHistory func(context.Context) error

	space space

	mu      sync.Mutex
	launch  func(*volume) // starts its goroutines; nil while this master does not lead
	volumes map[uint64]*volume
	running sync.WaitGroup
}

// New makes an uploader, and starts nothing.
func New(d Deps) *Uploader {
	u := &Uploader{Deps: d}
	u.space.outgrown, _ = lru.New[uint64, time.Time](pageKeys) // fails for a size below one only
	return u
}

// Run uploads until ctx ends. This master leads.
func (u *Uploader) Run(ctx context.Context) {
	u.mu.Lock()
	u.volumes = make(map[uint64]*volume)
	u.launch = func(v *volume) {
		ctx, stop := context.WithCancel(ctx)
		v.stop = stop
		u.running.Go(func() { v.schedule(ctx) })
		u.running.Go(func() { v.compareRestored(ctx) })
		u.running.Go(func() { v.tidy(ctx) })
		u.running.Go(func() { v.keepIndex(ctx) })
	}
	u.mu.Unlock()
	for more := true; more; more = wait.For(ctx, time.Second) == nil {
		var ids []uint64
		_ = u.Trees.Read(func(t *tree.Tx) error { // damage stops the master
			ids = t.WriteBackVolumes()
			return nil
		})
		u.keepOnly(ids)
		for _, id := range ids {
			_, _ = u.volume(id) // which fails only outside of Run
		}
	}
	u.mu.Lock()
	u.launch, u.volumes = nil, nil
	u.mu.Unlock()
	u.running.Wait()
}

func (u *Uploader) keepOnly(ids []uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for id, v := range u.volumes {
		if !slices.Contains(ids, id) {
			v.stop()
			delete(u.volumes, id)
		}
	}
}

// volume returns the uploader of a volume, which it may have started.
func (u *Uploader) volume(id uint64) (*volume, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.launch == nil {
		return nil, errs.Errorf(errs.Unavailable, "this master does not lead, or has only just begun to")
	}
	if v := u.volumes[id]; v != nil {
		return v, nil
	}
	v := &volume{
		Uploader: u, id: id, wake: make(chan struct{}, 1), ended: await.NewBroadcast(), suspects: make(chan string, maxHints),
		attempts: make(map[string]bool), flushes: make(map[flushID]*flush), indexing: indexing{wake: make(chan struct{}, 1)},
	}
	v.retries, _ = lru.New[string, retry](maxHints) // fails for a size below one only
	v.uncompared.Store(new("it is under way"))
	u.volumes[id] = v
	u.launch(v)
	return v, nil
}

// volume uploads one tree.
type volume struct {
	*Uploader

	id       uint64
	stop     context.CancelFunc
	wake     chan struct{}
	ended    *await.Broadcast // when an attempt has
	suspects chan string
	retries  *lru.Cache[string, retry]

	indexing indexing
	// uncompared says why compareRestored is not done; nil if it is.
	uncompared atomic.Pointer[string]

	// These are the scheduler's.
	hurried uint64 // the cut of the last round for which a marker has waited
	burst   burst

	uploadedKeys, uploadedBytes, failedAttempts atomic.Int64

	mu       sync.Mutex
	attempts map[string]bool // the keys of those under way
	flushes  map[flushID]*flush
	paused   []string // paths at and below which nothing begins
	failures int      // in a row
	cause    string   // of the last one
}

// step commits steps. It tells of the keys whose inodes have left the tree by them.
func (v *volume) step(ctx context.Context, steps ...*api.TreeKeyStep) (*api.TreeResult, error) {
	result, err := v.Trees.Apply(ctx, v.id, &api.TreeOp{Change: &api.TreeOp_KeySteps{KeySteps: &api.TreeKeySteps{Steps: steps}}})
	if err != nil || len(steps) == 0 || !mayEvict(steps[0].GetKind()) {
		return result, err
	}
	var paths []string
	err = v.Trees.Read(func(t *tree.Tx) error {
		for _, step := range steps {
			if k := t.Key(v.id, string(step.GetKey())); k.GetEvicted() || step.GetKind() == api.TreeKeyStep_KIND_EVICT {
				paths = append(paths, k.Path())
			}
		}
		return nil
	})
	if m := v.Trees.Mount(v.id); len(paths) > 0 && m.Back != nil {
		v.Stores.Changed(m, paths)
	}
	return result, err
}

func mayEvict(kind api.TreeKeyStep_Kind) bool {
	return kind == api.TreeKeyStep_KIND_STALE || kind >= api.TreeKeyStep_KIND_CHECKED && kind != api.TreeKeyStep_KIND_CLOSE
}

func stepsOf(kind api.TreeKeyStep_Kind, keys []*tree.Key) []*api.TreeKeyStep {
	steps := make([]*api.TreeKeyStep, len(keys))
	for i, k := range keys {
		steps[i] = &api.TreeKeyStep{Kind: kind, Key: []byte(k.Name)}
	}
	return steps
}

func at(ns int64) time.Time { return time.Unix(0, ns) }
