package cachemaster

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"millrace/api"
	"millrace/cachemaster/namespace"
)

// overviewService tells operators what the cluster is doing.
type overviewService struct {
	api.UnimplementedOverviewServiceServer

	m *Master
}

// Activity implements api.OverviewServiceServer. Clients that read report to the leader.
func (s *overviewService) Activity(ctx context.Context, r *api.ActivityRequest) (*api.ActivityReply, error) {
	if err := s.m.lead(ctx); err != nil {
		return nil, err
	}
	return s.m.members.recentActivity(r), nil
}

// ListReaders implements api.OverviewServiceServer. It leaves out mounts of paths that the
// caller may not see.
func (s *overviewService) ListReaders(ctx context.Context, _ *api.ListReadersRequest) (*api.ListReadersReply, error) {
	reply := &api.ListReadersReply{}
	for id, m := range s.m.store.State().Masters {
		if id != s.m.raft.id && m.GRPC != "" {
			reply.OtherMasters = append(reply.OtherMasters, m.GRPC)
		}
	}
	for _, c := range s.m.members.clientsLately() {
		r := &api.Reader{
			Id: c.id, Kind: "program", Host: cmp.Or(c.mount.GetHost(), c.gateway.GetHost(), c.host), Version: c.build.GetVersion(),
			OpensPassthrough: c.counters.GetOpensPassthrough(), OpensCopy: c.counters.GetOpensCopy(),
			SilentMs: s.m.now().Sub(c.heard).Milliseconds(),
		}
		switch {
		case c.gateway != nil:
			r.Kind, r.At = "gateway", []byte(c.gateway.GetSocket())
		case c.mount == nil:
		case callerOf(ctx).rights.Sees(string(c.mount.GetPath()), true):
			r.Kind, r.At, r.Path = "mount", c.mount.GetPoint(), c.mount.GetPath()
		default:
			continue
		}
		reply.Readers = append(reply.Readers, r)
	}
	return reply, nil
}

// CachedAt implements api.OverviewServiceServer.
func (s *overviewService) CachedAt(ctx context.Context, r *api.CachedAtRequest) (*api.CachedAtReply, error) {
	if _, err := s.m.begin(ctx, 0); err != nil {
		return nil, err
	}
	p := string(r.GetPath())
	if err := namespace.CheckPath(p); err != nil {
		return nil, err
	}
	var mu sync.Mutex
	reply, places := &api.CachedAtReply{}, namespace.Covering(s.m.store.State(), p)
	err := s.m.workers.each(ctx, s.m.members.reachable(true), s.m.cfg.WorkerTimeout.Std(), func(ctx context.Context, w workerAddr, c api.WorkerServiceClient) error {
		share := &api.WorkerShare{WorkerId: w.id}
		for _, at := range places {
			u, err := c.CachedUsage(ctx, &api.CachedUsageRequest{MountId: at.Mount.ID, Path: []byte(at.Path)})
			if err != nil {
				return err
			}
			share.Files += u.GetFiles()
			share.Bytes += u.GetBytes()
		}
		mu.Lock()
		defer mu.Unlock()
		if share.GetFiles() > 0 {
			reply.Workers = append(reply.Workers, share)
		}
		return nil
	})
	reply.Partial = err != nil
	slices.SortFunc(reply.Workers, func(a, b *api.WorkerShare) int { return cmp.Compare(a.GetWorkerId(), b.GetWorkerId()) })
	return reply, ctx.Err()
}
