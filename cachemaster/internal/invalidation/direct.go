package invalidation

import (
	"context"
	"sync"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
)

// holderTimeout is how long writers wait for a subscriber that confirms nothing.
const holderTimeout = 2 * time.Second

// directQueue has the direct invalidations of one stream. They are numbered, and those that are
// not sent yet become one. It is safe for concurrent use.
type directQueue struct {
	clock    await.Clock
	names    *pendingWrites
	progress *await.Broadcast

	mu            sync.Mutex
	queued, heard uint64
	silentSince   time.Time // while heard is behind queued
	reported      bool      // this silence
	rebound       bool      // as in api.FollowReply, of what is not sent yet
	ended         bool
}

func newDirectQueue(clock await.Clock) *directQueue {
	return &directQueue{clock: clock, names: newPendingWrites(), progress: await.NewBroadcast()}
}

// add queues an invalidation, and returns its number.
func (q *directQueue) add(paths, trees []string, rebound bool) uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.heard == q.queued {
		q.silentSince = q.clock.Now()
	}
	q.names.add(paths, trees)
	q.rebound = q.rebound || rebound
	q.queued++
	return q.queued
}

// take returns what is to be sent.
func (q *directQueue) take() *api.FollowReply {
	q.mu.Lock()
	defer q.mu.Unlock()
	paths, trees := q.names.take()
	reply := &api.FollowReply{Direct: q.queued, Paths: convert.Paths[[]byte](paths), Trees: convert.Paths[[]byte](trees), Rebound: q.rebound}
	q.rebound = false
	return reply
}

// confirm records that the invalidations up to a number have taken effect.
func (q *directQueue) confirm(number uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if number > q.heard {
		q.heard, q.silentSince, q.reported = min(number, q.queued), q.clock.Now(), false
		q.progress.Notify()
	}
}

// end records that the stream has ended.
func (q *directQueue) end() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.ended = true
	q.progress.Notify()
}

// newlyOverdue reports, once for each silence, that the subscriber has been silent for holderTimeout.
func (q *directQueue) newlyOverdue() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.reported || q.heard == q.queued || q.clock.Now().Sub(q.silentSince) < holderTimeout {
		return false
	}
	q.reported = true
	return true
}

// await reports whether an invalidation is confirmed before the deadline, the end of the stream or
// that of ctx. It does not wait for a subscriber that has been silent for holderTimeout.
func (q *directQueue) await(ctx context.Context, number uint64, deadline time.Time) bool {
	for ctx.Err() == nil {
		progress := q.progress.Next()
		q.mu.Lock()
		now := q.clock.Now()
		heard, ended, left := q.heard >= number, q.ended, min(deadline.Sub(now), q.silentSince.Add(holderTimeout).Sub(now))
		q.mu.Unlock()
		if heard || ended || left <= 0 {
			return heard
		}
		over, stop := q.clock.After(left)
		select {
		case <-progress:
		case <-over:
		case <-ctx.Done():
		}
		stop()
	}
	return false
}
