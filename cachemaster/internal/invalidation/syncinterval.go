package invalidation

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/mounts"
	"millrace/ufs"
)

// syncAtIntervals syncs the under-store mounts that have a sync_interval, until ctx
// ends. This master leads. A change of the mount table, with which the namespace forgets
// what syncs found, begins all anew.
func (s *Service) syncAtIntervals(ctx context.Context) {
	turns := semaphore.NewWeighted(MaxSyncs)
	for ctx.Err() == nil {
		rebound := s.MountsChanged.Next()
		table, cancel := context.WithCancel(ctx)
		var wg sync.WaitGroup
		for _, mount := range s.Raft.State().Mounts {
			if every, err := mounts.ParseSyncInterval(mount.Options[ufs.OptionSyncInterval]); err == nil {
				wg.Go(func() { s.syncEvery(table, string(mount.Path), every, turns) })
			}
		}
		select {
		case <-rebound:
		case <-ctx.Done():
		}
		cancel()
		wg.Wait()
	}
}

// syncEvery syncs p at once, and then after each pause, until ctx ends.
func (s *Service) syncEvery(ctx context.Context, p string, pause time.Duration, turns *semaphore.Weighted) {
	failing := false
	for turns.Acquire(ctx, 1) == nil {
		err := s.SyncDifferences(ctx, p)
		turns.Release(1)
		if err != nil && !failing && ctx.Err() == nil {
			s.Log.WarnContext(ctx, "the periodic sync fails; it is tried again after each sync_interval", "path", p, "error", err)
		}
		failing = err != nil
		if await.Sleep(ctx, s.Clock, pause) != nil {
			return
		}
	}
}

// SyncDifferences compares p and posts no more than what differs, where that is known.
func (s *Service) SyncDifferences(ctx context.Context, p string) error {
	c, err := s.Namespace.Compare(ctx, p)
	if err != nil {
		return err
	}
	index, err := s.publish(ctx, p, c, false)
	if err != nil {
		return err
	}
	if index > 0 {
		s.Log.InfoContext(ctx, "synced", "path", p, "files", c.Files,
			"added", c.Added.Count, "changed", c.Changed.Count, "removed", c.Removed.Count, "uncompared", c.Uncompared)
	}
	if len(c.Failed) > 0 {
		return c.Failed[0].Err
	}
	return nil
}
