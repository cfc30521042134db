package mounts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/rpcerr"
	"millrace/internal/size"
	"millrace/ufs"
)

// Config has the defaults of a mount, and timeouts. The fields are explained at
// cachemaster.Config.
type Config struct {
	BlockSize                size.Bytes
	FreshnessTTL, UFSTimeout time.Duration
	ProbeTimeout             size.Duration
}

// Raft is what the service needs of the replicated state; see replica.Replica.
type Raft interface {
	ID() string
	State() *fsm.State
	Apply(context.Context, fsm.Command) (fsm.Result, error)
	Confirm(context.Context) error
}

// Deps is what the service is given.
type Deps struct {
	Raft    Raft
	Store   *fsm.Store // for earlier mounts and answers
	Stores  *namespace.Stores
	Watch   *ufs.Watch
	Members *members.Table
	// FreeByDomain returns the free bytes for replicas in each failure domain.
	FreeByDomain func(context.Context) []int64
	Workers      *members.Pool
	// Invalidate returns when mounts and gateways have dropped what they know of a tree.
	Invalidate func(ctx context.Context, tree string)
	// Flush returns when an under-store with write-back has all that was committed, or says why not.
	Flush func(context.Context, fsm.Mount) error
	// MountsChanged is notified when the mount table changes.
	MountsChanged *await.Broadcast
	Clock         await.Clock
	Log           *slog.Logger
}

// Service implements api.UFSServiceServer. It is safe for concurrent use.
type Service struct {
	api.UnimplementedUFSServiceServer
	Deps

	cfg Config
}

// New returns the service.
func New(cfg Config, deps Deps) *Service { return &Service{Deps: deps, cfg: cfg} }

// AddUFS implements api.UFSServiceServer. The same under-store with the same
// options at the same path again is a success, without a probe: a
// cluster that starts while its under-store is away serves what it cached. A
// path that is taken is left to the state machine to refuse: this may be the
// repetition of a call that it has answered.
func (s *Service) AddUFS(ctx context.Context, r *api.AddUFSRequest) (*api.AddUFSReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	p := string(r.GetPath())
	c, err := parseMount(s.cfg, "add under-store", p, r.GetUri(), r.GetOptions())
	if err != nil {
		return nil, err
	}
	ofCopies := s.chooseCopies(c)
	command := fsm.Command{Key: r.GetIdempotencyKey(), AddUFS: c}
	st := s.Raft.State()
	if i := slices.IndexFunc(st.Mounts, func(m fsm.Mount) bool { return m.Path == c.Path }); i >= 0 {
		m := &st.Mounts[i]
		if m.URI != c.URI || !maps.Equal(m.Options, c.Options) {
			result, err := s.Raft.Apply(ctx, command)
			if err != nil {
				return nil, err
			}
			m = result.Mount
		}
		s.invalidateIfRepeated(ctx, command, p)
		return &api.AddUFSReply{Mount: convert.Mount(m)}, nil
	}
	store, err := s.probe(ctx, c)
	if err != nil {
		return nil, err
	}
	warnings, err := s.probeWrites(ctx, store, c)
	if err == nil {
		c.Indexed, err = s.findIndex(ctx, store, c)
	}
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	if c.URI == ufs.NativeURI {
		c.Native = s.newTree()
	} else {
		c.ID, c.Back = s.earlierMount(ctx, c), s.treeOver(c.Options)
	}
	result, err := s.Raft.Apply(ctx, command)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	s.Stores.Adopt(s.Raft.State, *result.Mount, store)
	s.Invalidate(ctx, p)
	return &api.AddUFSReply{Mount: convert.Mount(result.Mount), Warnings: append(warnings, ofCopies...)}, nil
}

// invalidateIfRepeated makes up for a leader that has applied a command, and died before its invalidation.
func (s *Service) invalidateIfRepeated(ctx context.Context, c fsm.Command, p string) {
	if _, answered, err := s.Store.Answered(c); answered || err != nil {
		s.Invalidate(ctx, p)
	}
}

// probe opens an under-store that is to be added, and checks that it can be listed. The caller
// closes it.
func (s *Service) probe(ctx context.Context, c *fsm.AddUFS) (ufs.Store, error) {
	store, err := s.Stores.Open(ctx, c.URI, c.Options)
	if err != nil {
		return nil, errs.Wrap(err, "add under-store", string(c.Path))
	}
	if err := s.checkReachable(ctx, store, c); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.ProbeTimeout.Std())
	defer cancel()
	if err := ufs.CheckOrder(ctx, store); err != nil {
		return nil, errors.Join(errs.Wrap(err, "look at under-store", c.URI), store.Close())
	}
	return store, nil
}

// checkReachable returns nil if an under-store can be listed in time, from when it can be
// asked.
func (s *Service) checkReachable(ctx context.Context, store ufs.Store, c *fsm.AddUFS) error {
	if err := ufs.Ready(ctx, store); err != nil {
		return &rpcerr.Outside{Err: errs.Wrap(err, "look at under-store", c.URI)}
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.ProbeTimeout.Std())
	defer cancel()
	var failed error
	for _, err := range store.List(ctx, "", ufs.ListOptions{}) {
		failed = err
		break // it is there; the first entry says so
	}
	if ctx.Err() != nil && (failed == nil || errs.KindOf(failed) == errs.Timeout) {
		failed = errs.E(errs.Timeout, "", "", fmt.Errorf("no answer from %s within %v: %w",
			cmp.Or(c.Options["endpoint"], c.URI), s.cfg.ProbeTimeout, cmp.Or(failed, ctx.Err())))
	}
	if failed != nil {
		return &rpcerr.Outside{Err: errs.Wrap(failed, "look at under-store", c.URI)}
	}
	return nil
}

// ListUFS implements api.UFSServiceServer.
func (s *Service) ListUFS(ctx context.Context, _ *api.ListUFSRequest) (*api.ListUFSReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	return &api.ListUFSReply{Mounts: convert.Mounts(s.Raft.State())}, nil
}

// RemoveUFS implements api.UFSServiceServer. What is cached stays with the workers
// for some time, unless the caller wants the space.
func (s *Service) RemoveUFS(ctx context.Context, r *api.RemoveUFSRequest) (*api.RemoveUFSReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	p := string(r.GetPath())
	if err := namespace.CheckPath(p); err != nil {
		return nil, err
	}
	mounts := s.Raft.State().Mounts
	c := fsm.Command{Key: r.GetIdempotencyKey(), RemoveUFS: &fsm.RemoveUFS{Path: fsm.Path(p)}}
	i := slices.IndexFunc(mounts, func(m fsm.Mount) bool { return string(m.Path) == p })
	if i >= 0 {
		if err := s.Flush(ctx, mounts[i]); err != nil {
			return nil, errs.Wrap(err, "remove under-store", p)
		}
	}
	if _, err := s.Raft.Apply(ctx, c); err != nil {
		return nil, err
	}
	s.Invalidate(ctx, p)
	reply := &api.RemoveUFSReply{}
	if !r.GetFree() || i < 0 {
		return reply, nil
	}
	// Until they have the new table, workers go on to cache what is read.
	s.Members.AwaitMounts(ctx, s.Raft.State().MountsVersion)
	var sum members.Sum
	if err := s.Workers.Drop(ctx, s.Members.Reachable(), mounts[i].ID, &sum); err != nil {
		// Of no kind that has the client ask again: nothing is bound there by now.
		return nil, errs.E(errs.Busy, "free what is cached of the under-store that was at", p, err).
			WithHint("it is unbound, and the others have freed it; `millrace free /` frees the rest when all workers answer")
	}
	reply.FreedFiles, reply.FreedBytes = sum.Get()
	return reply, nil
}
