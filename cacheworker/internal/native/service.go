package native

import (
	"context"
	"log/slog"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cacheworker/internal/sender"
	"millrace/cacheworker/writes"
	"millrace/durable/replica"
	"millrace/internal/fairshare"
	"millrace/internal/gopool"
	"millrace/internal/security"
	"millrace/internal/session"
	"millrace/internal/wait"
	"millrace/ufs"
)

const idleGoroutines = 64

// Config is what a service is given.
type Config struct {
	// Replicas needs no Leader, Dial or Writing.
	Replicas   replica.Config
	CallLeader func(context.Context, session.Attempt) error
	Peers      security.Transport
	// UnderStore opens that of a mount, until release is called.
	UnderStore func(ctx context.Context, mount uint64) (_ ufs.Store, release func(), _ error)
	// ReadCached fills the beginning of p with what workers have cached of an origin, and returns its length.
	ReadCached func(ctx context.Context, origin *api.StoredObject, p []byte, off int64) int64
	Sender     *sender.Sender
	Meter      Meter
}

// Meter counts writes.
type Meter interface {
	CountWritten(n int64)
	CountCommit(err error, took time.Duration)
}

// Service is safe for concurrent use.
type Service struct {
	// Node has the worker's segments.
	Node *replica.Node

	callLeader func(context.Context, session.Attempt) error
	underStore func(context.Context, uint64) (ufs.Store, func(), error)
	readCached func(context.Context, *api.StoredObject, []byte, int64) int64
	copying    *semaphore.Weighted // the buffers of copy-ups
	session    *session.Keeper
	peers      peers
	space      space
	sender     *sender.Sender
	meter      Meter
	commits    *gopool.Owner
	located    *lru.Cache[versionKey, located]

	mu       sync.Mutex
	drafts   map[string]*draft
	slots    *fairshare.Slots // one for each of drafts
	outcomes *lru.Cache[string, outcome]
}

// New makes a service, and starts nothing.
func New(cfg Config) *Service {
	s := &Service{callLeader: cfg.CallLeader, readCached: cfg.ReadCached, commits: gopool.NewOwner(idleGoroutines), drafts: make(map[string]*draft), slots: fairshare.New(writes.MaxDrafts)}
	s.peers.through, s.underStore, s.copying = cfg.Peers, cfg.UnderStore, semaphore.NewWeighted(maxCopyChunks)
	s.sender, s.meter = cfg.Sender, cfg.Meter
	s.outcomes, _ = lru.New[string, outcome](maxOutcomes)   // fails for a size below one only
	s.located, _ = lru.New[versionKey, located](maxLocated) // likewise
	s.session = session.NewKeeper(cfg.CallLeader, func(ctx context.Context, cc *grpc.ClientConn) (uint64, error) {
		reply, err := api.NewSessionServiceClient(cc).Acquire(ctx, &api.AcquireRequest{Worker: cfg.Replicas.Worker})
		return reply.GetSession(), err
	})
	cfg.Replicas.Leader, cfg.Replicas.Dial, cfg.Replicas.Writing = leader{s.session, &s.space, cfg.Replicas.Log}, s.peers.client, s.writing
	s.Node = replica.New(cfg.Replicas)
	return s
}

// Run keeps the worker's session and segments until ctx ends. Writers then resume their drafts elsewhere.
func (s *Service) Run(ctx context.Context) {
	var node sync.WaitGroup
	node.Go(func() { s.Node.Run(ctx) })
	for wait.For(ctx, session.RenewEvery) == nil {
		s.dropIdle(ctx, idleDraft)
	}
	s.commits.Close()
	node.Wait()
	s.dropIdle(ctx, 0)
	s.session.Release(ctx, func(ctx context.Context, cc *grpc.ClientConn, id uint64) error {
		_, err := api.NewSessionServiceClient(cc).Release(ctx, &api.ReleaseRequest{Session: id})
		return err
	})
	s.peers.close()
}

// leader implements replica.Leader.
type leader struct {
	session *session.Keeper
	space   *space
	log     *slog.Logger
}

func (l leader) Session() uint64 { return l.session.Current() }

func (l leader) Renew(ctx context.Context, disk *api.DiskReport) (reply *api.RenewReply, err error) {
	l.space.report(disk)
	defer func() { l.space.hear(reply) }()
	err = l.session.Renew(ctx, func(ctx context.Context, cc *grpc.ClientConn, id uint64) (_ bool, err error) {
		if reply, err = api.NewSessionServiceClient(cc).Renew(ctx, &api.RenewRequest{Session: id, Disk: disk}); reply.GetExpired() {
			l.log.WarnContext(ctx, "the session with the masters has expired; writers resume their open files from the last savepoint", "session", id)
		}
		return reply.GetExpired(), err
	})
	return reply, err
}

func (l leader) ChangeSegments(ctx context.Context, r *api.ChangeSegmentsRequest) (allocated []*api.SegmentPlaces, holder uint64, err error) {
	err = l.session.Change(ctx, func(ctx context.Context, cc *grpc.ClientConn, stamp session.Stamp) (bool, error) {
		r.Op.Stamp = wire.FromStamp(stamp)
		reply, err := api.NewSegmentServiceClient(cc).ChangeSegments(ctx, r)
		allocated, holder = reply.GetAllocated(), stamp.Session
		return reply.GetExpired(), err
	})
	return allocated, holder, err
}
