package invalidation

import (
	"context"
	"sync/atomic"
	"time"
)

// confirmTimeout bounds how long a listing waits for mounts and gateways. One that takes longer
// gets the invalidation all the same.
const confirmTimeout = time.Second

// postTimeout bounds the write to the Raft log before that, so that a slow disk takes none of their time.
const postTimeout = 4 * time.Second

// listedChanges counts the calls of Listed, and how many of them subscribers have confirmed.
type listedChanges struct{ found, confirmed atomic.Uint64 }

// Listed queues an invalidation of paths at which a listing has contradicted the leader's cache.
func (s *Service) Listed(paths []string) {
	s.pending.add(paths, nil)
	s.listed.found.Add(1)
}

// ConfirmListed returns when mounts and gateways have dropped what listings have contradicted so
// far, or have had their time to. It costs nothing if they have already.
func (s *Service) ConfirmListed(ctx context.Context) {
	found := s.listed.found.Load()
	if s.listed.confirmed.Load() >= found {
		return
	}
	posting, cancel := context.WithTimeout(ctx, postTimeout)
	defer cancel()
	if s.postPending(posting) == nil {
		soon, cancel := context.WithTimeout(ctx, confirmTimeout)
		defer cancel()
		s.awaitAll(soon, s.Raft.State().Notices.Last())
	}
	if ctx.Err() == nil {
		s.listed.confirmed.Store(found) // a lower count only costs another wait
	}
}
