package cacheworker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/google/renameio/v2"
	"google.golang.org/protobuf/encoding/protojson"

	"millrace/api"
	"millrace/cacheworker/internal/admit"
	"millrace/internal/errs"
	"millrace/ufs"
)

// mountsFile holds the mount table in the worker's data directory, 0600 as
// its options may lead to secrets.
const mountsFile = "mounts.json"

// mountTable is what the worker knows of the cluster's under-store mounts.
// Stores are opened at first use and closed when the last user of a mount
// that was removed has left.
type mountTable struct {
	registry ufs.Registry
	observer ufs.Observer
	watch    *ufs.Watch     // learns of the mounts' errors
	removed  *removedMounts // whose pages are still there
	recall   func()         // wants all descriptors back that were handed out
	name     string         // of the file
	log      *slog.Logger

	retiring sync.WaitGroup

	mu     sync.Mutex
	closed bool
	table  *api.Mounts
	mounts map[uint64]*mount
}

// mount is one version of one under-store mount.
type mount struct {
	spec  *api.UFSMount
	share admit.Share

	opening chan struct{} // held by who opens or closes the store
	store   ufs.Store

	users   sync.WaitGroup // of the store; Add only under the table's lock while the mount is in it
	removed bool
}

// load reads the table that the last run left in dataDir.
func (t *mountTable) load(dataDir string) error {
	t.name = filepath.Join(dataDir, mountsFile)
	t.mounts = make(map[uint64]*mount)
	if err := t.removed.load(dataDir); err != nil {
		return err
	}
	var err error
	if t.table, err = LoadMounts(dataDir); err != nil {
		return err
	}
	for _, spec := range t.table.GetMounts() {
		t.mounts[spec.GetId()] = t.newMount(spec)
	}
	t.watch.SetMounts(mountPaths(t.table))
	return nil
}

// mountPaths returns where the under-stores of a table are bound, by the IDs of their
// mounts.
func mountPaths(table *api.Mounts) map[uint64]string {
	paths := make(map[uint64]string, len(table.GetMounts()))
	for _, spec := range table.GetMounts() {
		paths[spec.GetId()] = string(spec.GetPath())
	}
	return paths
}

// LoadMounts returns the mount table that the last run of a worker left in its data
// directory; an empty one if there was none.
func LoadMounts(dataDir string) (*api.Mounts, error) {
	name, table := filepath.Join(dataDir, mountsFile), &api.Mounts{}
	b, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return table, nil
	}
	if err != nil {
		return nil, errs.Wrap(err, "read mount table", name)
	}
	// A later version may have written it, and this one come back after it.
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(b, table); err != nil {
		return nil, errs.E(errs.Corrupt, "read mount table", name, err)
	}
	return table, nil
}

func (t *mountTable) newMount(spec *api.UFSMount) *mount {
	return &mount{spec: spec, opening: make(chan struct{}, 1)}
}

func (t *mountTable) version() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.table.GetVersion()
}

// current returns the table, which is never changed.
func (t *mountTable) current() *api.Mounts {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.table
}

func (t *mountTable) known(id uint64) bool { return t.spec(id) != nil }

// spec returns what the masters say of a mount; nil if it is not known.
func (t *mountTable) spec(id uint64) *api.UFSMount {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.mounts[id]; m != nil {
		return m.spec
	}
	return nil
}

// verifies reports whether all reads from a mount are to be checked.
func (t *mountTable) verifies(id uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.mounts[id]
	return m != nil && m.spec.GetOptions()[ufs.OptionVerify] == ufs.VerifyAlways
}

// apply takes a newer table, keeps it on the disk and retires what is gone
// from it. An older one is ignored.
func (t *mountTable) apply(table *api.Mounts) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed || table.GetVersion() <= t.table.GetVersion() {
		return nil
	}
	b, err := protojson.Marshal(table)
	if err != nil {
		return errs.Wrap(err, "encode mount table", "")
	}
	gone, back := t.differences(table)
	if err := t.removed.add(gone); err != nil {
		return err
	}
	if err := renameio.WriteFile(t.name, b, 0o600); err != nil {
		return errs.Wrap(err, "write mount table", t.name)
	}
	if err := t.removed.remove(back...); err != nil {
		t.log.Warn("noting that a removed mount is bound again", "err", err) // the table says so as well
	}
	mounts := make(map[uint64]*mount, len(table.GetMounts()))
	for _, spec := range table.GetMounts() {
		old := t.mounts[spec.GetId()]
		if old != nil && old.spec.GetUri() == spec.GetUri() && maps.Equal(old.spec.GetOptions(), spec.GetOptions()) {
			old.spec = spec
			mounts[spec.GetId()] = old
			delete(t.mounts, spec.GetId())
			continue
		}
		mounts[spec.GetId()] = t.newMount(spec)
	}
	for id, old := range t.mounts {
		old.removed = mounts[id] == nil
		t.retiring.Go(func() { t.retire(id, old) })
	}
	changed := len(t.mounts) > 0
	t.table, t.mounts = table, mounts
	t.watch.SetMounts(mountPaths(table))
	if changed { // what was handed out may be to be checked at every read from now on
		t.recall()
	}
	t.log.Info("took the mount table", "version", table.GetVersion(), "mounts", len(mounts))
	return nil
}

// differences returns the mounts that a newer table takes away, and those that it
// brings back. mu is held.
func (t *mountTable) differences(table *api.Mounts) (gone, back []uint64) {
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

// retire closes the store of a mount that is no longer in the table when its
// last user has left, and has its pages expire if the mount itself is gone.
func (t *mountTable) retire(id uint64, m *mount) {
	m.users.Wait()
	m.opening <- struct{}{}
	if m.store != nil {
		if err := m.store.Close(); err != nil {
			t.log.Warn("closing an under-store", "mount", id, "err", err)
		}
	}
	<-m.opening
	if m.removed {
		t.removed.expire(id, time.Now())
	}
}

// resume has the pages expire of mounts that were removed in the last run. Like all
// that retires, it is waited for by close.
func (t *mountTable) resume() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range t.removed.list() {
		if !t.closed && t.mounts[id] == nil {
			t.retiring.Go(func() { t.removed.expire(id, t.removed.since) })
		}
	}
}

// use returns the mount with its store open. The caller calls release when it
// makes no further use of them.
func (t *mountTable) use(ctx context.Context, id uint64) (m *mount, release func(), err error) {
	t.mu.Lock()
	m = t.mounts[id]
	if m == nil || t.closed {
		t.mu.Unlock()
		return nil, nil, errs.E(errs.NotFound, "", "", fmt.Errorf("under-store mount %d is not known here", id))
	}
	m.users.Add(1)
	uri, options := m.spec.GetUri(), m.spec.GetOptions()
	opening := m.opening // an error takes m away before the turn is given back
	t.mu.Unlock()

	select {
	case opening <- struct{}{}:
		defer func() { <-opening }()
	case <-ctx.Done(): // a store that is slow to open holds nobody who gave up
		m.users.Done()
		return nil, nil, ctx.Err()
	}
	if m.store == nil {
		// The store outlives the request that opens it.
		store, err := t.registry.Open(context.WithoutCancel(ctx), ufs.Config{URI: uri, Options: options, Observer: t.observer})
		if err != nil {
			t.watch.Failed(id, err)
			m.users.Done()
			return nil, nil, err
		}
		m.store = t.watch.Store(store, id)
	}
	return m, m.users.Done, nil
}

// close retires all mounts but keeps their pages, and returns when their
// stores are closed, or patience is over. It reports whether they are. Nothing
// can be used any more.
func (t *mountTable) close(patience time.Duration) bool {
	t.mu.Lock()
	if !t.closed {
		t.closed = true
		close(t.removed.stopping)
		for id, m := range t.mounts {
			t.retiring.Go(func() { t.retire(id, m) })
		}
	}
	t.mu.Unlock()
	return waitFor(&t.retiring, patience)
}
