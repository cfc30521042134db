package invalidation

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/internal/errs"
)

const (
	// keepAliveInterval is how often subscribers hear that there is nothing new.
	keepAliveInterval = 500 * time.Millisecond
	// maxSubscriberName bounds a subscriber's name, in bytes: a host and a mount point.
	maxSubscriberName = 8 << 10
	// awaitSlack is how much longer than sync_patience another master may take to say
	// who has heard.
	awaitSlack = time.Second
)

type followStream = grpc.BidiStreamingServer[api.FollowRequest, api.FollowReply]

// Follow implements api.NoticeServiceServer.
func (s *Service) Follow(stream followStream) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	f := &subscriber{id: first.GetId(), name: first.GetName()}
	if len(f.id) > convert.MaxIDLength || len(f.name) > maxSubscriberName {
		return errs.E(errs.Invalid, "follow invalidations", "", fmt.Errorf("an ID may have %d bytes and a name %d", convert.MaxIDLength, maxSubscriberName))
	}
	if first.GetTakesDirect() {
		f.direct = newDirectQueue(s.Clock)
		defer f.direct.end()
	}
	if f.name != "" {
		defer s.subscribers.join(f)()
	}
	s.subscribers.confirm(f, first.GetHeardIndex())
	s.subscribers.reading.Go(func() { // ends with the stream, when this call has returned
		for {
			r, err := stream.Recv()
			if err != nil {
				return
			}
			s.subscribers.confirm(f, r.GetHeardIndex())
			if f.direct != nil {
				f.direct.confirm(r.GetHeardDirect())
			}
		}
	})
	return s.feed(stream, first.GetHeardIndex(), f.direct)
}

// feed sends the invalidations behind an index, and those of direct, which may be nil. Nothing
// queues up for a slow subscriber: it gets what the log has when it takes the next message.
func (s *Service) feed(stream followStream, sent uint64, direct *directQueue) error {
	keepAlive := time.NewTicker(keepAliveInterval)
	defer keepAlive.Stop()
	for first := true; ; first = false {
		posted := s.Posted.Next()
		reply := &api.FollowReply{}
		if log := s.Raft.State().Notices; log.Last() > sent {
			paths, trees := []string(nil), []string{"/"} // a new subscriber has little to drop
			if !first || sent > 0 {
				paths, trees = log.Since(sent)
			}
			sent = log.Last()
			reply = &api.FollowReply{Index: sent, Paths: convert.Paths[[]byte](paths), Trees: convert.Paths[[]byte](trees)}
		}
		leader := s.Raft.LeaderID()
		reply.LeaderElsewhere = leader != "" && leader != s.Raft.ID()
		// A master that is cut off falls silent, so that its subscribers go to another.
		if reply.GetIndex() > 0 || leader != "" && !s.Raft.Apart() {
			if err := stream.Send(reply); err != nil {
				return err
			}
		}
		if err := s.feedDirect(stream, direct, posted, keepAlive.C); err != nil {
			return err
		}
	}
}

// feedDirect sends direct invalidations until the log has grown or a keep-alive is due.
func (s *Service) feedDirect(stream followStream, direct *directQueue, posted <-chan struct{}, keepAlive <-chan time.Time) error {
	var queued <-chan struct{}
	if direct != nil {
		queued = direct.names.wake
	}
	for {
		select {
		case <-queued:
			if err := stream.Send(direct.take()); err != nil {
				return err
			}
		case <-posted:
			return nil
		case <-keepAlive:
			return nil
		case <-s.Raft.Stopping():
			return errs.E(errs.Unavailable, "follow invalidations", "", await.ErrStopping)
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
}

// AwaitFollowers implements api.NoticeServiceServer.
func (s *Service) AwaitFollowers(ctx context.Context, r *api.AwaitFollowersRequest) (*api.AwaitFollowersReply, error) {
	over, stop := s.Clock.After(s.SyncTimeout)
	defer stop()
	return &api.AwaitFollowersReply{Followers: s.subscribers.await(ctx, r.GetIndex(), over)}, nil
}

// awaitAll waits for the subscribers of all masters to confirm an index. It returns them,
// and the masters that did not tell of theirs.
func (s *Service) awaitAll(ctx context.Context, index uint64) (all []*api.NoticeFollower, silent []string) {
	ctx, cancel := context.WithTimeout(ctx, s.SyncTimeout+awaitSlack)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for id := range s.Raft.State().Masters {
		wg.Go(func() {
			reply, err := s.awaitAt(ctx, id, &api.AwaitFollowersRequest{Index: index})
			mu.Lock()
			defer mu.Unlock()
			all = append(all, reply.GetFollowers()...)
			if err != nil {
				silent = append(silent, id)
			}
		})
	}
	wg.Wait()
	slices.Sort(silent)
	return mergeSubscribers(all), silent
}

func (s *Service) awaitAt(ctx context.Context, master string, r *api.AwaitFollowersRequest) (*api.AwaitFollowersReply, error) {
	if master == s.Raft.ID() {
		return s.AwaitFollowers(ctx, r)
	}
	other, err := s.serviceAt(master)
	if err != nil {
		return nil, err
	}
	return other.AwaitFollowers(ctx, r)
}

// serviceAt returns the service of the master with that ID.
func (s *Service) serviceAt(master string) (api.NoticeServiceClient, error) {
	address := s.Raft.State().Masters[master].GRPC
	if address == "" {
		return nil, s.Raft.NotLeader()
	}
	cc, err := s.Dial(address)
	if err != nil {
		return nil, err
	}
	return api.NewNoticeServiceClient(cc), nil
}
