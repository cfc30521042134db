package invalidation

import (
	"context"
	"log/slog"
	"path"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/internal/replica"
	"millrace/cachemaster/namespace"
	"millrace/internal/fairshare"
	"millrace/internal/nspath"
)

// Deps is what the service is given.
type Deps struct {
	Raft      *replica.Replica
	Namespace *namespace.Namespace
	// Dial returns the connection to another master.
	Dial func(address string) (*grpc.ClientConn, error)
	// LoadChanged starts the loads that wait for changes at files or trees.
	LoadChanged func(ctx context.Context, paths []string) error
	// Posted is notified when the log of invalidations grows, MountsChanged when the mount
	// table changes.
	Posted, MountsChanged *await.Broadcast
	// Syncs divides MaxSyncs among the users.
	Syncs *fairshare.Slots

	// SyncTimeout bounds the wait for subscribers to confirm a sync, ApplyTimeout that for
	// the leader to take events.
	SyncTimeout, ApplyTimeout time.Duration
	Clock                     await.Clock
	Log                       *slog.Logger
}

// Service implements api.NoticeServiceServer. It is safe for concurrent use.
type Service struct {
	api.UnimplementedNoticeServiceServer
	Deps

	subscribers *subscribers
	pending     *pendingWrites
	posting     *semaphore.Weighted // held from taking what is pending until it is in the log
	listed      listedChanges
	holders     *holders
	takeover    takeover
}

// New returns the service.
func New(deps Deps) *Service {
	return &Service{
		Deps: deps, subscribers: newSubscribers(), pending: newPendingWrites(), posting: semaphore.NewWeighted(1), holders: newHolders(maxHolds),
	}
}

// Run posts the invalidations of writes and runs the periodic syncs, until ctx ends. This
// master leads.
func (s *Service) Run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { s.syncAtIntervals(ctx) })
	s.postWrites(ctx)
	wg.Wait()
}

// Wait returns when the goroutines of all streams have ended. The server has stopped.
func (s *Service) Wait() { s.subscribers.reading.Wait() }

// Written queues an invalidation of paths and trees that were changed through the cluster.
func (s *Service) Written(paths, trees []string) { s.pending.add(paths, trees) }

// Post enters into the log of invalidations that single paths and whole trees may have
// changed, and returns the index at which this master, which leads, has applied that.
func (s *Service) Post(ctx context.Context, paths, trees []string) (index uint64, err error) {
	post := &fsm.PostNotice{Paths: statePaths(paths), Trees: statePaths(trees)}
	if !post.Fits() {
		post = &fsm.PostNotice{Trees: []fsm.Path{fsm.Path(commonTree(slices.Concat(paths, trees)))}}
	}
	result, err := s.Raft.Apply(ctx, fsm.Command{PostNotice: post})
	return result.Index, err
}

// PostTree posts a tree for a command that has succeeded also if that fails.
func (s *Service) PostTree(ctx context.Context, tree string) {
	if _, err := s.Post(ctx, nil, []string{tree}); err != nil {
		s.Log.WarnContext(ctx, "the invalidation was not posted; millrace sync posts one", "path", tree, "error", err)
	}
}

// startLoads starts the loads that wait for changes at files or trees, and reports
// whether that worked.
func (s *Service) startLoads(ctx context.Context, paths []string) bool {
	if len(paths) == 0 {
		return true
	}
	if len(paths) > fsm.MaxNoticePaths {
		paths = []string{commonTree(paths)}
	}
	err := s.LoadChanged(ctx, paths)
	if err != nil {
		s.Log.WarnContext(ctx, "what changed is not loaded; the next sync tries again", "path", commonTree(paths), "error", err)
	}
	return err == nil
}

// commonTree returns the longest path that all of at least one are at or below.
func commonTree(paths []string) string {
	tree := paths[0]
	for _, p := range paths {
		for tree != "/" && !nspath.Within(p, tree) {
			tree = path.Dir(tree)
		}
	}
	return tree
}

func statePaths(paths []string) []fsm.Path {
	out := make([]fsm.Path, 0, len(paths))
	for _, p := range convert.DistinctPaths(paths) {
		out = append(out, fsm.Path(p))
	}
	return out
}
