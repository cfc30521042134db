package native

import (
	"context"
	"sync"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/ufs"
)

const (
	// spaceTTL is for how long the free space of the workers is cached, and how long they may
	// take to tell it.
	spaceTTL = time.Second
	// manyInodes is how many are free without a quota.
	manyInodes = 1 << 30
)

// disks caches the free space of the workers' disks.
type disks struct {
	mu    sync.Mutex // held while they are asked
	asked time.Time
	free  int64
}

// Space implements api.TreeServiceServer.
func (s *Server) Space(ctx context.Context, r *api.TreeSpaceRequest) (*api.TreeSpaceReply, error) {
	reply, quota, copies := &api.TreeSpaceReply{FreeInodes: manyInodes}, ufs.Quota{}, 1
	err := s.read(ctx, func(t *tree.Tx) error {
		m, err := s.mount(r.GetVolume())
		if rights := authz.CallerOf(ctx).Rights; err == nil && !rights.Sees(string(m.Path), true) {
			return rights.Check(access.Read, "this under-store")
		}
		quota, _ = ufs.ParseQuota(m.Options) // they were checked when they were set
		copies, _ = ufs.ParseCopies(m.Options)
		reply.UsedBytes, reply.UsedInodes = t.Volume(m.ID).GetBytes(), t.Volume(m.ID).GetInodes()
		return err
	})
	if err != nil {
		return nil, err
	}
	if reply.FreeBytes = s.freeBytes(ctx) / int64(copies); quota.Bytes > 0 {
		reply.FreeBytes = min(reply.GetFreeBytes(), max(quota.Bytes-reply.GetUsedBytes(), 0))
	}
	if quota.Inodes > 0 {
		reply.FreeInodes = max(quota.Inodes-reply.GetUsedInodes(), 0)
	}
	return reply, nil
}

// freeBytes counts each disk once. A worker that does not answer takes no bytes now.
func (s *Service) freeBytes(ctx context.Context) int64 {
	d := &s.disks
	d.mu.Lock()
	defer d.mu.Unlock()
	if s.Clock.Now().Sub(d.asked) < spaceTTL {
		return d.free
	}
	var mu sync.Mutex
	byDisk := make(map[string]int64)
	_ = s.Workers.EachWithin(context.WithoutCancel(ctx), s.Members.Live(), spaceTTL, func(ctx context.Context, _ members.Worker, c api.WorkerServiceClient) error {
		space, err := c.SegmentSpace(ctx, &api.SegmentSpaceRequest{})
		mu.Lock()
		defer mu.Unlock()
		byDisk[space.GetDisk()] = space.GetFreeBytes()
		return err
	})
	d.asked, d.free = s.Clock.Now(), 0
	for _, free := range byDisk {
		d.free += free
	}
	return d.free
}
