// Package mounttable keeps a worker's copy of the cluster's under-store mounts, and the open
// under-stores. The copy is saved in the data directory, so that a worker serves without a master.
//
// Invariants:
//   - The table's version only grows.
//   - No lookup waits for the disk.
//   - An under-store is opened at its first use, and closed when its mount has been removed or
//     changed and its last user has left.
//   - The pages of a removed mount are evicted first, and are dropped after a grace period, by
//     this run or the next, unless the mount is bound again before.
package mounttable

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"sync"
	"time"

	"github.com/google/renameio/v2"
	"google.golang.org/protobuf/encoding/protojson"

	"millrace/api"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/statefile"
	"millrace/internal/errs"
	"millrace/ufs"
)

// FileName is the table's file in the data directory. Its mode is 0600, since options may
// lead to secrets.
const FileName = "mounts.json"

// Config is what a Table needs.
type Config struct {
	DataDir     string
	Registry    ufs.Registry
	Native      func(mount uint64) ufs.Store // opens a native under-store
	Observer    ufs.Observer
	Throttled   func(mount uint64) // is told when an under-store asks for fewer requests; needed with an Observer
	Watch       *ufs.Watch         // is told of the under-stores' errors; may be nil
	Cache       Cache
	KeepUnbound time.Duration // how long the pages of a removed mount stay
	Log         *slog.Logger
}

// Table is the mount table. It is safe for concurrent use.
type Table struct {
	cfg      Config
	removed  *removedMounts
	retiring sync.WaitGroup

	// changing is held while the table is saved. A change of the fields below needs both locks, this one first.
	changing sync.Mutex

	mu     sync.Mutex
	closed bool
	table  *api.Mounts
	mounts map[uint64]*Mount
}

// Mount is an under-store mount with one URI and one set of options.
type Mount struct {
	Store ufs.Store   // open between Table.Use and its release
	Share admit.Share // of the requests in flight

	spec    *api.UFSMount
	opening chan struct{}  // held while the store is opened or closed
	users   sync.WaitGroup // of the store; Add only under the table's lock while the mount is in it
	removed bool
}

// observer is a ufs.ThrottleObserver.
type observer struct {
	ufs.Observer

	throttled func()
}

// Throttled implements ufs.ThrottleObserver.
func (o observer) Throttled() { o.throttled() }

// Open returns the table that the last run left in the data directory.
func Open(cfg Config) (*Table, error) {
	t := &Table{cfg: cfg, removed: newRemovedMounts(cfg.Cache, cfg.KeepUnbound, cfg.Log), mounts: make(map[uint64]*Mount)}
	err := t.removed.load(cfg.DataDir)
	if err != nil {
		return nil, err
	}
	if t.table, err = Load(cfg.DataDir); err != nil {
		return nil, err
	}
	for _, spec := range t.table.GetMounts() {
		t.mounts[spec.GetId()] = newMount(spec)
	}
	cfg.Watch.SetMounts(Paths(t.table))
	return t, nil
}

// Paths returns the namespace path of each mount, by its ID.
func Paths(table *api.Mounts) map[uint64]string {
	paths := make(map[uint64]string, len(table.GetMounts()))
	for _, spec := range table.GetMounts() {
		paths[spec.GetId()] = string(spec.GetPath())
	}
	return paths
}

// Load returns the mount table that the last run of a worker left in its data
// directory; an empty one if there was none.
func Load(dataDir string) (*api.Mounts, error) {
	table := &api.Mounts{}
	err := statefile.Read("read mount table", filepath.Join(dataDir, FileName), func(b []byte) error {
		// The file may have fields of a later build.
		return protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(b, table)
	})
	if err != nil {
		return nil, err
	}
	return table, nil
}

func newMount(spec *api.UFSMount) *Mount {
	return &Mount{spec: spec, opening: make(chan struct{}, 1)}
}

// Version returns the table's version.
func (t *Table) Version() uint64 { return t.Current().GetVersion() }

// Current returns the table, which must not be modified.
func (t *Table) Current() *api.Mounts {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.table
}

// Known reports whether the table has the mount.
func (t *Table) Known(id uint64) bool { return t.Spec(id) != nil }

// Spec returns what the masters say of a mount; nil if it is not known.
func (t *Table) Spec(id uint64) *api.UFSMount {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.mounts[id]; m != nil {
		return m.spec
	}
	return nil
}

// Verifies reports whether all reads from a mount are to be checked.
func (t *Table) Verifies(id uint64) bool {
	return t.Spec(id).GetOptions()[ufs.OptionVerify] == ufs.VerifyAlways
}

// ReadsAhead reports whether bytes of a mount may be fetched before a reader asks for them.
func (t *Table) ReadsAhead(id uint64) bool {
	return t.Spec(id).GetOptions()[ufs.OptionReadAhead] != ufs.ReadAheadOff
}

// InTree reports whether a tag names a version in the tree of a mount.
func (t *Table) InTree(id uint64, tag string) bool {
	spec := t.Spec(id)
	return spec.GetUri() == ufs.NativeURI || spec.GetWriteBack() && ufs.IsTreeTag(tag)
}

// Window returns the window of a mount's requests; an empty one if the mount is not known.
func (t *Table) Window(id uint64) *admit.Window {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.mounts[id]; m != nil {
		return &m.Share.Window
	}
	return &admit.Window{}
}

// Apply adopts and saves a newer table, and retires the mounts that it removes or changes.
// It ignores an older one.
func (t *Table) Apply(table *api.Mounts) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	if t.closed || table.GetVersion() <= t.table.GetVersion() {
		return nil
	}
	if err := t.save(table); err != nil {
		return err
	}
	t.adopt(table)
	t.cfg.Log.Info("took the mount table", "version", table.GetVersion(), "mounts", len(table.GetMounts()))
	return nil
}

func (t *Table) save(table *api.Mounts) error {
	b, err := protojson.Marshal(table)
	if err != nil {
		return errs.Wrap(err, "encode mount table", "")
	}
	gone, back := t.differences(table)
	if err := t.removed.add(gone); err != nil {
		return err
	}
	name := filepath.Join(t.cfg.DataDir, FileName)
	if err := renameio.WriteFile(name, b, 0o600); err != nil {
		return errs.Wrap(err, "write mount table", name)
	}
	if err := t.removed.remove(back...); err != nil {
		t.cfg.Log.Warn("noting that a removed mount is bound again", "err", err) // the table says so as well
	}
	return nil
}

func (t *Table) adopt(table *api.Mounts) {
	t.mu.Lock()
	defer t.mu.Unlock()
	mounts := make(map[uint64]*Mount, len(table.GetMounts()))
	for _, spec := range table.GetMounts() {
		old := t.mounts[spec.GetId()]
		if old != nil && old.spec.GetUri() == spec.GetUri() && maps.Equal(old.spec.GetOptions(), spec.GetOptions()) {
			old.spec = spec
			mounts[spec.GetId()] = old
			delete(t.mounts, spec.GetId())
			continue
		}
		mounts[spec.GetId()] = newMount(spec)
	}
	for id, old := range t.mounts {
		old.removed = mounts[id] == nil
		t.retiring.Go(func() { t.retire(id, old) })
	}
	changed := len(t.mounts) > 0
	t.table, t.mounts = table, mounts
	t.cfg.Watch.SetMounts(Paths(table))
	if changed { // the new options may forbid descriptors
		t.cfg.Cache.RecallAll()
	}
}

// differences returns the mounts that a newer table removes, and the removed ones that it
// binds again. changing is held.
func (t *Table) differences(table *api.Mounts) (gone, back []uint64) {
	bound := make(map[uint64]bool, len(table.GetMounts()))
	for _, m := range table.GetMounts() {
		bound[m.GetId()] = true
	}
	for id := range t.mounts {
		if !bound[id] {
			gone = append(gone, id)
		}
	}
	for _, id := range t.removed.list() {
		if bound[id] {
			back = append(back, id)
		}
	}
	return gone, back
}

// retire closes the store of a mount that is no longer in the table once its last user has
// left. If the mount was removed, its pages then expire.
func (t *Table) retire(id uint64, m *Mount) {
	m.users.Wait()
	m.opening <- struct{}{}
	if m.Store != nil {
		if err := m.Store.Close(); err != nil {
			t.cfg.Log.Warn("closing an under-store", "mount", id, "err", err)
		}
	}
	<-m.opening
	if m.removed {
		t.removed.expire(id, time.Now())
	}
}

// Resume lets the pages expire of the mounts that an earlier run removed.
func (t *Table) Resume() {
	t.changing.Lock()
	defer t.changing.Unlock()
	for _, id := range t.removed.list() {
		if !t.closed && t.mounts[id] == nil {
			t.retiring.Go(func() { t.removed.expire(id, t.removed.since) })
		}
	}
}

// Use returns the mount with its store open. The caller calls release when it is done.
func (t *Table) Use(ctx context.Context, id uint64) (m *Mount, release func(), err error) {
	t.mu.Lock()
	m = t.mounts[id]
	if m == nil || t.closed {
		t.mu.Unlock()
		return nil, nil, errs.E(errs.NotFound, "", "", fmt.Errorf("under-store mount %d is not known here", id))
	}
	m.users.Add(1)
	uri, options := m.spec.GetUri(), m.spec.GetOptions()
	opening := m.opening // m is nil on error, before the deferred call runs
	t.mu.Unlock()

	select {
	case opening <- struct{}{}:
		defer func() { <-opening }()
	case <-ctx.Done(): // a store that is slow to open does not block a canceled caller
		m.users.Done()
		return nil, nil, ctx.Err()
	}
	if m.Store == nil && uri == ufs.NativeURI {
		m.Store = t.cfg.Watch.Store(t.cfg.Native(id), id)
	}
	if m.Store == nil {
		// The store outlives the request that opens it.
		cfg := ufs.Config{URI: uri, Options: options}
		if t.cfg.Observer != nil {
			cfg.Observer = observer{t.cfg.Observer, func() {
				m.Share.Window.Throttled()
				t.cfg.Throttled(id)
			}}
		}
		store, err := t.cfg.Registry.Open(context.WithoutCancel(ctx), cfg)
		if err != nil {
			t.cfg.Watch.Failed(id, err)
			m.users.Done()
			return nil, nil, err
		}
		m.Store = t.cfg.Watch.Store(store, id)
	}
	return m, m.users.Done, nil
}

// Close retires all mounts but keeps their pages. Use fails from then on.
func (t *Table) Close() {
	t.changing.Lock()
	defer t.changing.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.closed {
		t.closed = true
		close(t.removed.stopping)
		for id, m := range t.mounts {
			t.retiring.Go(func() { t.retire(id, m) })
		}
	}
}

// Wait returns when all stores are closed, after Close.
func (t *Table) Wait() { t.retiring.Wait() }

// Removed returns the IDs of the removed mounts whose pages are still cached.
func (t *Table) Removed() []uint64 { return t.removed.list() }

// Store is Use for callers that need only the under-store.
func (t *Table) Store(ctx context.Context, id uint64) (store ufs.Store, release func(), err error) {
	m, release, err := t.Use(ctx, id)
	if err != nil {
		return nil, nil, err
	}
	return m.Store, release, nil
}
