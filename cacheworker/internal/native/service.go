package native

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/durable/segment"
	"millrace/internal/errs"
	"millrace/internal/gopool"
	"millrace/internal/security"
	"millrace/internal/session"
	"millrace/internal/wait"
)

const idleGoroutines = 64

var errStopping error = errs.E(errs.Unavailable, "", "", errors.New("the worker is stopping"))

// Config is what a service is given.
type Config struct {
	Worker   string // its ID
	Segments *segment.Store
	// CheckDisk refuses the place of Segments if it is not fit for new ones.
	CheckDisk func() error
	// Bound reports whether the cluster has a native under-store.
	Bound      func() bool
	CallLeader func(context.Context, session.Attempt) error
	Peers      security.Transport
	// Stall is how long a write waits for the masters before it fails.
	Stall time.Duration
	Log   *slog.Logger
}

// Service is safe for concurrent use.
type Service struct {
	Config

	session *session.Keeper
	peers   peers
	life    context.Context //nolint:containedctx // of the goroutines that outlast requests
	stop    context.CancelFunc

	starting sync.RWMutex // makes the check of life and the start of a goroutine one step
	running  *gopool.Pool

	holds holds

	mu       sync.Mutex
	drafts   map[string]*draft
	outcomes *lru.Cache[string, outcome]
}

// New makes a service, and starts nothing.
func New(cfg Config) *Service {
	s := &Service{Config: cfg, running: gopool.New(idleGoroutines), drafts: make(map[string]*draft)}
	s.life, s.stop = context.WithCancel(context.Background())
	s.outcomes, _ = lru.New[string, outcome](maxOutcomes) // fails for a size below one only
	s.holds.s, s.holds.volumes = s, make(map[uint64]*volume)
	s.session = session.NewKeeper(cfg.CallLeader, func(ctx context.Context, cc *grpc.ClientConn) (uint64, error) {
		reply, err := api.NewSessionServiceClient(cc).Acquire(ctx, &api.AcquireRequest{Worker: cfg.Worker})
		return reply.GetSession(), err
	})
	return s
}

// start runs f in a goroutine that Run waits for, unless that is over.
func (s *Service) start(f func()) bool {
	s.starting.RLock()
	defer s.starting.RUnlock()
	if s.life.Err() != nil {
		return false
	}
	s.running.Do(f)
	return true
}

// Run keeps the worker's session and segments until ctx ends. What is not committed by then is lost.
func (s *Service) Run(ctx context.Context) {
	tombstones := make(chan []uint64, 1)
	s.running.Do(func() { s.tend(ctx, tombstones) }) // by itself, since a slow disk must not delay renewals
	for used := s.Segments.Used(); wait.For(ctx, session.RenewEvery) == nil; {
		if used = used || s.Bound(); !used {
			continue
		}
		if doomed, err := s.renew(ctx); err == nil {
			select {
			case tombstones <- doomed:
			default: // a later renewal names them again
			}
		}
	}
	s.starting.Lock()
	s.stop()
	s.starting.Unlock()
	s.running.Stop()
	s.running.Wait()
	s.dropIdle(0)
	s.holds.retireIdle(0)
	s.session.Release(ctx, func(ctx context.Context, cc *grpc.ClientConn, id uint64) error {
		_, err := api.NewSessionServiceClient(cc).Release(ctx, &api.ReleaseRequest{Session: id})
		return err
	})
	s.peers.close()
}

// renew renews the session, and returns the segments that are to be deleted.
func (s *Service) renew(ctx context.Context) (tombstones []uint64, err error) {
	err = s.session.Renew(ctx, func(ctx context.Context, cc *grpc.ClientConn, id uint64) (bool, error) {
		reply, err := api.NewSessionServiceClient(cc).Renew(ctx, &api.RenewRequest{Session: id})
		if tombstones = reply.GetTombstones(); reply.GetExpired() {
			s.Log.WarnContext(ctx, "the session with the masters has expired; native files that are being written here will fail", "session", id)
		}
		return reply.GetExpired(), err
	})
	return tombstones, err
}

// tend, after each renewal, ends what is idle, deletes segments, and tells the leader.
func (s *Service) tend(ctx context.Context, tombstones <-chan []uint64) {
	for failing := false; ; {
		var doomed []uint64
		select {
		case doomed = <-tombstones:
		case <-ctx.Done():
			return
		}
		s.dropIdle(idleDraft)
		s.holds.retireIdle(idleVolume)
		err := s.report(ctx, doomed)
		if err != nil && !failing && ctx.Err() == nil {
			s.Log.WarnContext(ctx, "segments are not freed; retrying", "err", err)
		}
		failing = err != nil
	}
}

func (s *Service) report(ctx context.Context, doomed []uint64) (err error) {
	change := &api.TreeSegments{Seal: s.holds.takeUnused()}
	if len(doomed) > 0 {
		if err = s.Segments.Remove(doomed); err == nil {
			change.Deleted = doomed
		}
	}
	if len(change.GetSeal())+len(change.GetDeleted()) == 0 {
		return err
	}
	if _, _, refused := s.changeSegments(ctx, 0, change); refused != nil {
		s.holds.addUnused(change.GetSeal()...)
		return refused
	}
	return err
}

// changeSegments returns the first of the new segments, and the session that holds them.
func (s *Service) changeSegments(ctx context.Context, volume uint64, change *api.TreeSegments) (first, holder uint64, _ error) {
	err := s.session.Change(ctx, func(ctx context.Context, cc *grpc.ClientConn, stamp session.Stamp) (bool, error) {
		op := &api.TreeOp{Volume: volume, Stamp: wire.FromStamp(stamp), Change: &api.TreeOp_Segments{Segments: change}}
		result, err := api.NewSegmentServiceClient(cc).ChangeSegments(ctx, op)
		first, holder = result.GetId(), stamp.Session
		return result.GetExpired(), err
	})
	return first, holder, err
}
