package native

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/tree"
	"millrace/cachemaster/upkeep"
	"millrace/internal/access"
	"millrace/internal/errs"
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
	mu      sync.Mutex // held while they are asked
	asked   time.Time
	answers map[string]map[string]int64 // the last of each worker that takes replicas: its free bytes by file system
	free    []int64                     // of each failure domain, descending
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
	free := s.FreeByDomain(ctx)
	if len(free) == 0 {
		return nil, errs.Errorf(errs.Unavailable, "the free space is not known: no worker that takes replicas answers").WithHint("see `millrace doctor`")
	}
	if reply.FreeBytes = writable(free, copies); quota.Bytes > 0 {
		reply.FreeBytes = min(reply.GetFreeBytes(), max(quota.Bytes-reply.GetUsedBytes(), 0))
	}
	if quota.Inodes > 0 {
		reply.FreeInodes = max(quota.Inodes-reply.GetUsedInodes(), 0)
	}
	return reply, nil
}

// writable returns how many bytes can be written to failure domains with this free space, in descending order.
// No domain takes two copies. When too few have space for all copies, writes continue with a quorum.
func writable(free []int64, copies int) int64 {
	var rest int64
	for _, bytes := range free {
		rest += bytes
	}
	whole := rest / int64(copies)
	for i := 0; i+1 < copies && i < len(free); i++ { // the largest take one copy of everything
		rest -= free[i]
		whole = min(whole, rest/int64(copies-i-1))
	}
	// With less than a quorum up, writers wait for the others. They do not find the disks full.
	return max(whole, free[min(ufs.Quorum(copies), len(free))-1])
}

// FreeByDomain returns the free space of the failure domains that are known to take replicas, in descending order.
func (s *Service) FreeByDomain(ctx context.Context) []int64 {
	d := &s.disks
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.free) > 0 && s.Clock.Now().Sub(d.asked) < spaceTTL {
		return d.free
	}
	workers := slices.DeleteFunc(s.cluster().Workers, func(w upkeep.Worker) bool { return !w.Up || w.Draining })
	d.answers = s.askForSpace(ctx, workers, d.answers)
	sharers, byDomain := make(map[string]int64), make(map[string]int64)
	for _, answer := range d.answers {
		for disk := range answer {
			sharers[disk]++
		}
	}
	for _, w := range workers {
		for disk, free := range d.answers[w.ID] {
			byDomain[w.Domain] += free / sharers[disk]
		}
	}
	d.asked, d.free = s.Clock.Now(), slices.Sorted(maps.Values(byDomain))
	slices.Reverse(d.free)
	return d.free
}

// askForSpace takes the last answer of a worker that is slow.
func (s *Service) askForSpace(ctx context.Context, workers []upkeep.Worker, last map[string]map[string]int64) map[string]map[string]int64 {
	answers, asked := make(map[string]map[string]int64), make([]members.Worker, 0, len(workers))
	for _, w := range workers {
		answers[w.ID], asked = last[w.ID], append(asked, members.Worker{ID: w.ID, Address: w.Address})
	}
	var mu sync.Mutex
	_ = s.Workers.EachWithin(context.WithoutCancel(ctx), asked, spaceTTL, func(ctx context.Context, w members.Worker, c api.WorkerServiceClient) error {
		space, err := c.SegmentSpace(ctx, &api.SegmentSpaceRequest{})
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		if answers[w.ID] = space.GetDisks(); len(space.GetDisks()) == 0 {
			answers[w.ID] = map[string]int64{space.GetDisk(): space.GetFreeBytes()}
		}
		return nil
	})
	return answers
}
