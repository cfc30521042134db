package cachemaster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/rpcerr"
	"millrace/ufs"
)

// ufsService keeps the under-store mount table.
type ufsService struct {
	api.UnimplementedUFSServiceServer

	m *Master
}

// AddUFS implements api.UFSServiceServer. The same under-store with the same
// options at the same path again is a success, without a look at it: a
// cluster that starts while its under-store is away serves what it cached. A
// path that is taken is left to the state machine to refuse: this may be the
// repetition of a call that it has answered.
func (s *ufsService) AddUFS(ctx context.Context, r *api.AddUFSRequest) (*api.AddUFSReply, error) {
	if _, err := s.m.begin(ctx, 0); err != nil {
		return nil, err
	}
	p := string(r.GetPath())
	c, err := parseMount(s.m.cfg, "add under-store", p, r.GetUri(), r.GetOptions())
	if err != nil {
		return nil, err
	}
	command := fsm.Command{Key: r.GetIdempotencyKey(), AddUFS: c}
	st := s.m.store.State()
	if i := slices.IndexFunc(st.Mounts, func(m fsm.Mount) bool { return m.Path == c.Path }); i >= 0 {
		m := &st.Mounts[i]
		if m.URI != c.URI || !maps.Equal(m.Options, c.Options) {
			result, err := s.m.raft.apply(ctx, command)
			if err != nil {
				return nil, err
			}
			m = result.Mount
		}
		return &api.AddUFSReply{Mount: mountProto(m)}, nil
	}
	features := s.m.featuresOf(c.Options)
	if err := s.m.mayUse(ctx, features...); err != nil {
		return nil, errs.Wrap(err, "add under-store", p)
	}
	store, err := s.m.probe(ctx, c)
	if err != nil {
		return nil, err
	}
	warnings, err := s.m.takesWrites(ctx, store, c)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	c.ID = s.m.earlierMount(ctx, c)
	var result fsm.Result
	if err = s.m.useFeatures(ctx, features...); err == nil {
		result, err = s.m.raft.apply(ctx, command)
	}
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	s.m.stores.Adopt(s.m.store.State, *result.Mount, store)
	return &api.AddUFSReply{Mount: mountProto(result.Mount), Warnings: warnings}, nil
}

// probe opens an under-store that is to be added, and looks at it. The caller
// closes it.
func (m *Master) probe(ctx context.Context, c *fsm.AddUFS) (ufs.Store, error) {
	store, err := m.stores.Open(ctx, c.URI, c.Options)
	if err != nil {
		return nil, errs.Wrap(err, "add under-store", string(c.Path))
	}
	if err := m.answers(ctx, store, c); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	ctx, cancel := context.WithTimeout(ctx, m.cfg.ProbeTimeout.Std())
	defer cancel()
	if err := ufs.CheckOrder(ctx, store); err != nil {
		return nil, errors.Join(errs.Wrap(err, "look at under-store", c.URI), store.Close())
	}
	return store, nil
}

// answers returns nil if an under-store can be listed in time, from when it can be
// asked.
func (m *Master) answers(ctx context.Context, store ufs.Store, c *fsm.AddUFS) error {
	if err := ufs.Ready(ctx, store); err != nil {
		return &rpcerr.Outside{Err: errs.Wrap(err, "look at under-store", c.URI)}
	}
	ctx, cancel := context.WithTimeout(ctx, m.cfg.ProbeTimeout.Std())
	defer cancel()
	var failed error
	for _, err := range store.List(ctx, "", ufs.ListOptions{}) {
		failed = err
		break // it is there; the first entry says so
	}
	if ctx.Err() != nil && (failed == nil || errs.KindOf(failed) == errs.Timeout) {
		failed = errs.E(errs.Timeout, "", "", fmt.Errorf("no answer from %s within %v: %w",
			cmp.Or(c.Options["endpoint"], c.URI), m.cfg.ProbeTimeout, cmp.Or(failed, ctx.Err())))
	}
	if failed != nil {
		return &rpcerr.Outside{Err: errs.Wrap(failed, "look at under-store", c.URI)}
	}
	return nil
}

// ListUFS implements api.UFSServiceServer.
func (s *ufsService) ListUFS(ctx context.Context, _ *api.ListUFSRequest) (*api.ListUFSReply, error) {
	if _, err := s.m.begin(ctx, 0); err != nil {
		return nil, err
	}
	return &api.ListUFSReply{Mounts: mountsProto(s.m.store.State())}, nil
}

// RemoveUFS implements api.UFSServiceServer. What is cached stays with the workers
// for some time, unless the caller wants the room.
func (s *ufsService) RemoveUFS(ctx context.Context, r *api.RemoveUFSRequest) (*api.RemoveUFSReply, error) {
	if _, err := s.m.begin(ctx, 0); err != nil {
		return nil, err
	}
	p := string(r.GetPath())
	if err := namespace.CheckPath(p); err != nil {
		return nil, err
	}
	mounts := s.m.store.State().Mounts
	c := fsm.Command{Key: r.GetIdempotencyKey(), RemoveUFS: &fsm.RemoveUFS{Path: fsm.Path(p)}}
	if _, err := s.m.raft.apply(ctx, c); err != nil {
		return nil, err
	}
	reply := &api.RemoveUFSReply{}
	i := slices.IndexFunc(mounts, func(m fsm.Mount) bool { return string(m.Path) == p })
	if !r.GetFree() || i < 0 {
		return reply, nil
	}
	// Until they have the new table, workers go on to cache what is read.
	s.m.members.awaitTable(ctx, s.m.store.State().MountsVersion, tablePatience)
	var sum cachedSum
	if err := s.m.drop(ctx, mounts[i].ID, &sum); err != nil {
		// Of no kind that has the client ask again: nothing is bound there by now.
		return nil, errs.E(errs.Busy, "free what is cached of the under-store that was at", p, err).
			WithHint("it is unbound, and the others have freed it; `millrace free /` frees the rest when all workers answer")
	}
	reply.FreedFiles, reply.FreedBytes = sum.get()
	return reply, nil
}
