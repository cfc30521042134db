package mounts

import (
	"context"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/members"
)

// maxEarlier bounds the earlier mounts of one under-store that workers are asked
// about.
const maxEarlier = 16

// earlierMount returns the ID that c's under-store had when it was bound before, if
// workers have something cached under it and nothing is bound with it now: the
// mount that gets it finds its cache, since the names of cached pages are made with
// it. Of several it is the one with the most. 0 says that the mount needs a new ID.
//
// Nothing here is a reason to refuse the under-store: after a failure it begins with an empty cache.
func (s *Service) earlierMount(ctx context.Context, c *fsm.AddUFS) uint64 {
	ids, err := s.Store.Earlier(c.URI, c.BlockSize)
	if err != nil {
		s.Log.WarnContext(ctx, "earlier mounts of an under-store are not known", "error", err)
		return 0
	}
	if len(ids) == 0 {
		return 0
	}
	ids = ids[:min(len(ids), maxEarlier)]
	sums := make([]members.Sum, len(ids))
	err = s.Workers.Each(ctx, s.Members.Live(), func(ctx context.Context, _ members.Worker, w api.WorkerServiceClient) error {
		for i, id := range ids {
			u, err := members.RetryOnce(ctx, func() (*api.CachedUsageReply, error) {
				return w.CachedUsage(ctx, &api.CachedUsageRequest{MountId: id})
			})
			if err != nil {
				return err
			}
			sums[i].Add(u.GetFiles(), u.GetBytes())
		}
		return nil
	})
	if err != nil {
		s.Log.DebugContext(ctx, "a worker did not say what it has", "error", err)
	}
	var found uint64
	var most int64
	for i, id := range ids {
		if _, bytes := sums[i].Get(); bytes > most {
			found, most = id, bytes
		}
	}
	return found
}
