package invalidation

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/await"
)

// subscribers are the mounts and gateways that follow the invalidations at this master, one
// for each open stream. It is safe for concurrent use.
type subscribers struct {
	confirmed *await.Broadcast
	reading   sync.WaitGroup // the goroutines that read confirmations

	mu  sync.Mutex
	all map[*subscriber]struct{}
}

type subscriber struct {
	id, name string
	heard    atomic.Uint64 // index of the last invalidation that it confirmed
	direct   *directQueue  // nil if it takes no direct invalidations
}

func newSubscribers() *subscribers {
	return &subscribers{confirmed: await.NewBroadcast(), all: make(map[*subscriber]struct{})}
}

// join enters a subscriber until leave.
func (s *subscribers) join(f *subscriber) (leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all[f] = struct{}{}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.all, f)
	}
}

// matching returns the subscribers that take direct invalidations and match.
func (s *subscribers) matching(match func(*subscriber) bool) (found []*subscriber) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for f := range s.all {
		if f.direct != nil && match(f) {
			found = append(found, f)
		}
	}
	return found
}

func (s *subscribers) confirm(f *subscriber, index uint64) {
	f.heard.Store(index)
	s.confirmed.Notify()
}

// await returns the subscribers when all have confirmed an index, or the time is over.
// One whose stream breaks meanwhile is waited for, too: it may come back.
func (s *subscribers) await(ctx context.Context, index uint64, over <-chan time.Time) []*api.NoticeFollower {
	met := make(map[*subscriber]struct{})
	for {
		confirmed := s.confirmed.Next()
		s.mu.Lock()
		maps.Copy(met, s.all)
		s.mu.Unlock()
		found := make([]*api.NoticeFollower, 0, len(met))
		for f := range met {
			found = append(found, &api.NoticeFollower{Id: f.id, Name: f.name, Heard: f.heard.Load() >= index})
		}
		found = mergeSubscribers(found)
		if !slices.ContainsFunc(found, func(f *api.NoticeFollower) bool { return !f.GetHeard() }) {
			return found
		}
		select {
		case <-confirmed:
		case <-over:
			return found
		case <-ctx.Done():
			return found
		}
	}
}

// mergeSubscribers returns each subscriber once, by name. It has heard what it confirmed on
// any stream.
func mergeSubscribers(all []*api.NoticeFollower) []*api.NoticeFollower {
	byID := make(map[string]*api.NoticeFollower, len(all))
	for _, f := range all {
		if !byID[f.GetId()].GetHeard() {
			byID[f.GetId()] = f
		}
	}
	return slices.SortedFunc(maps.Values(byID), func(a, b *api.NoticeFollower) int { return cmp.Compare(a.GetName(), b.GetName()) })
}
