package namespace

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// Stores holds the open under-stores, one for each under-store mount. A store
// whose mount was removed, or got other options, is closed when its last user is
// done.
type Stores struct {
	// Native returns the store of a native mount. It is set before one is used.
	Native func(mount uint64) ufs.Store

	registry ufs.Registry
	observer ufs.Observer
	log      *slog.Logger
	watch    *ufs.Watch // learns of the mounts' errors; nil: nobody does

	mu     sync.Mutex
	open   map[uint64]*openStore
	closed bool
}

type openStore struct {
	store   ufs.Store
	bucket  ufs.Store // at the root of its bucket, once that was needed
	version mountVersion
	users   int
	gone    bool // its mount was removed or changed, or the master stops
}

// NewStores opens nothing. The observer learns of every request, and watch, which may
// be nil, of the errors of each mount.
func NewStores(registry ufs.Registry, observer ufs.Observer, watch *ufs.Watch, log *slog.Logger) *Stores {
	return &Stores{registry: registry, observer: observer, watch: watch, log: log, open: make(map[uint64]*openStore)}
}

// Open opens an under-store that is no mount yet. The caller closes it.
func (s *Stores) Open(ctx context.Context, uri string, options map[string]string) (ufs.Store, error) {
	return s.registry.Open(ctx, ufs.Config{URI: uri, Options: options, Observer: s.observer})
}

func (s *Stores) openMount(ctx context.Context, m fsm.Mount) (ufs.Store, error) {
	if m.Native != nil {
		return s.Native(m.ID), nil
	}
	return s.Open(ctx, m.URI, m.Options)
}

// Adopt takes over a store of Open, as that of the mount that it
// became. One that is not needed is closed, and so is a native one, which must know its mount.
func (s *Stores) Adopt(st func() *fsm.State, m fsm.Mount, store ufs.Store) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// A removal that comes later finds the store in the table.
	now, bound := st().MountByID(m.ID)
	if s.closed || !bound || m.Native != nil || now.Changed != m.Changed || s.open[m.ID] != nil {
		s.closeIdle(&openStore{store: store, gone: true})
		return
	}
	s.open[m.ID] = &openStore{store: s.watch.Store(store, m.ID), version: versionOf(m)}
}

// Use returns the store of m, with its options or newer ones. release must be
// called when its use has ended.
func (s *Stores) Use(ctx context.Context, m fsm.Mount) (_ ufs.Store, release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	o, err := s.opened(ctx, m)
	if err != nil {
		return nil, nil, err
	}
	o.users++
	return o.store, sync.OnceFunc(func() { s.release(o) }), nil
}

// useBucket is Use for the whole bucket in which m is a prefix. Its errors are not those of m.
func (s *Stores) useBucket(ctx context.Context, m fsm.Mount) (_ ufs.Store, release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	o, err := s.opened(ctx, m)
	if err == nil && o.bucket == nil {
		_, prefix := ufskind.Split(m.URI)
		o.bucket, err = s.Open(ctx, strings.TrimSuffix(strings.TrimRight(m.URI, "/"), "/"+prefix), m.Options)
	}
	if err != nil {
		return nil, nil, err
	}
	o.users++
	return o.bucket, sync.OnceFunc(func() { s.release(o) }), nil
}

func (s *Stores) opened(ctx context.Context, m fsm.Mount) (*openStore, error) {
	if s.closed {
		return nil, errs.E(errs.Unavailable, "open under-store", m.URI, errStopping)
	}
	o := s.open[m.ID]
	if o != nil && o.version < versionOf(m) {
		s.drop(m.ID, o)
		o = nil
	}
	if o == nil {
		// Opening asks nothing of the server, so nobody waits here for long.
		store, err := s.openMount(ctx, m)
		if err != nil {
			s.watch.Failed(m.ID, err)
			return nil, err
		}
		o = &openStore{store: s.watch.Store(store, m.ID), version: versionOf(m)}
		s.open[m.ID] = o
	}
	return o, nil
}

// ready returns when the store of m can be asked; see ufs.Ready.
func (s *Stores) ready(ctx context.Context, m fsm.Mount) error {
	store, release, err := s.Use(ctx, m)
	if err != nil {
		return err
	}
	defer release()
	err = ufs.Ready(ctx, store)
	if err != nil {
		s.watch.Failed(m.ID, err)
	}
	return err
}

func (s *Stores) release(o *openStore) {
	s.mu.Lock()
	defer s.mu.Unlock()
	o.users--
	s.closeIdle(o)
}

// closeIdle closes a store that is gone and that nobody uses.
func (s *Stores) closeIdle(o *openStore) {
	if !o.gone || o.users > 0 {
		return
	}
	err := o.store.Close()
	if o.bucket != nil {
		err = errors.Join(err, o.bucket.Close())
	}
	if err != nil {
		s.log.Warn("under-store was not closed cleanly", "error", err)
	}
}

// retain closes the stores whose mount is not in the table any more, or has other
// options there.
func (s *Stores) retain(st *fsm.State) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, o := range s.open {
		if m, ok := st.MountByID(id); !ok || o.version != versionOf(m) {
			s.drop(id, o)
		}
	}
}

// Close closes all stores; those in use at the end of their use.
func (s *Stores) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for id, o := range s.open {
		s.drop(id, o)
	}
}

func (s *Stores) drop(id uint64, o *openStore) {
	delete(s.open, id)
	o.gone = true
	s.closeIdle(o)
}
