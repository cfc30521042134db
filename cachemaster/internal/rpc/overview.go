package rpc

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"millrace/api"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/namespace"
)

// overviewService tells operators what the cluster is doing.
type overviewService struct {
	api.UnimplementedOverviewServiceServer
	*Deps
}

// Activity implements api.OverviewServiceServer. Clients that read report to the leader.
func (s *overviewService) Activity(ctx context.Context, r *api.ActivityRequest) (*api.ActivityReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	return s.Members.Activity(r), nil
}

// ListReaders implements api.OverviewServiceServer. It leaves out mounts of paths that the
// caller may not see.
func (s *overviewService) ListReaders(ctx context.Context, req *api.ListReadersRequest) (*api.ListReadersReply, error) {
	reply := &api.ListReadersReply{}
	for id, m := range s.Raft.State().Masters {
		if id != s.Raft.ID() && m.GRPC != "" {
			reply.OtherMasters = append(reply.OtherMasters, m.GRPC)
		}
	}
	for _, c := range s.Members.Clients() {
		if req.GetOnlyWebhdfs() && c.Gateway.GetWebhdfsAdvertised() == "" {
			continue
		}
		r := &api.Reader{
			Id: c.ID, Kind: "program", Host: cmp.Or(c.Mount.GetHost(), c.Gateway.GetHost(), c.Host), Version: c.Build.GetVersion(),
			OpensPassthrough: c.Counters.GetOpensPassthrough(), OpensCopy: c.Counters.GetOpensCopy(),
			SilentMs: s.Now().Sub(c.Heard).Milliseconds(),
		}
		switch {
		case c.Gateway != nil:
			r.Kind, r.At = "gateway", []byte(c.Gateway.GetSocket())
			r.Webhdfs, r.HostId = c.Gateway.GetWebhdfsAdvertised(), c.Gateway.GetHostId()
		case c.Mount == nil:
		case authz.CallerOf(ctx).Rights.Sees(string(c.Mount.GetPath()), true):
			r.Kind, r.At, r.Path = "mount", c.Mount.GetPoint(), c.Mount.GetPath()
		default:
			continue
		}
		reply.Readers = append(reply.Readers, r)
	}
	return reply, nil
}

// CachedAt implements api.OverviewServiceServer.
func (s *overviewService) CachedAt(ctx context.Context, r *api.CachedAtRequest) (*api.CachedAtReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	p := string(r.GetPath())
	if err := namespace.CheckPath(p); err != nil {
		return nil, err
	}
	var mu sync.Mutex
	reply, places := &api.CachedAtReply{}, namespace.Covering(s.Raft.State(), p)
	err := s.Workers.Each(ctx, s.Members.Live(), func(ctx context.Context, w members.Worker, c api.WorkerServiceClient) error {
		share := &api.WorkerShare{WorkerId: w.ID}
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
