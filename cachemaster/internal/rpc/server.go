package rpc

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/blockmap"
	"millrace/cachemaster/edit"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/dirtimes"
	"millrace/cachemaster/internal/fsck"
	"millrace/cachemaster/internal/group"
	"millrace/cachemaster/internal/history"
	"millrace/cachemaster/internal/hosts"
	"millrace/cachemaster/internal/integrity"
	"millrace/cachemaster/internal/invalidation"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/internal/metrics"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/internal/mounts"
	"millrace/cachemaster/internal/native"
	"millrace/cachemaster/internal/replica"
	"millrace/cachemaster/internal/rules"
	"millrace/cachemaster/internal/scheduler"
	"millrace/cachemaster/internal/snapshots"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/rpcconn"
	"millrace/internal/rpcerr"
	"millrace/internal/security"
)

const (
	// MaxConnections is the limit that the peers share. A client has one connection to a master.
	MaxConnections = 16384
	// maxStreams bounds the calls under way on one connection.
	maxStreams = 4096
)

// Deps is what the server is made of. The services of this package share it.
type Deps struct {
	Raft      *replica.Replica
	Store     *fsm.Store
	Namespace *namespace.Namespace
	Editor    *edit.Editor
	Modes     *modes.Guard
	DirTimes  *dirtimes.Times
	Members   *members.Table
	Workers   *members.Pool
	Blocks    *blockmap.Map
	History   *history.Guard
	Counters  *metrics.UFSCounters
	Calls     metrics.Calls

	// These are services themselves.
	Group         *group.Service
	Integrity     *integrity.Service
	Access        *authz.Service
	Hosts         *hosts.Service
	Mounts        *mounts.Service
	Rules         *rules.Service
	Jobs          *scheduler.Scheduler
	Invalidations *invalidation.Service
	Native        *native.Service
	Snapshots     *snapshots.Service

	WholeFileLimit int64 // as configured
	Security       security.Transport
	Now            func() time.Time
}

// NewServer returns a server with all services of a master.
func NewServer(d Deps) *rpcconn.Server {
	authorizer, gate, registry := authz.New(d.Raft, d.Security, d.Modes, d.Now), memberGate{d.Raft}, &registryService{Deps: &d}
	s := rpcconn.NewServer(rpcconn.ServerConfig{
		Security: d.Security, MaxStreams: maxStreams, Count: d.Calls.Count,
		Unary:  []grpc.UnaryServerInterceptor{authorizer.Unary, gate.unary, registry.checkRun},
		Stream: []grpc.StreamServerInterceptor{authorizer.Stream, gate.stream},
	})
	api.RegisterAccessServiceServer(s, d.Access)
	api.RegisterHostServiceServer(s, d.Hosts)
	api.RegisterUFSServiceServer(s, d.Mounts)
	api.RegisterRulesServiceServer(s, d.Rules)
	api.RegisterNoticeServiceServer(s, d.Invalidations)
	api.RegisterJobServiceServer(s, d.Snapshots.Jobs(d.Jobs))
	api.RegisterJobFileServiceServer(s, &scheduler.FileService{Dir: d.Jobs.Files.Dir})
	api.RegisterGroupServiceServer(s, &groupService{
		Service: d.Group, raft: d.Raft, store: d.Store, files: d.Jobs.Files, native: d.Native, now: d.Now, running: semaphore.NewWeighted(maxBackups),
	})
	api.RegisterNamespaceServiceServer(s, NewNamespaceService(d))
	api.RegisterWriteServiceServer(s, &writeService{Deps: &d, authorizer: authorizer})
	api.RegisterClusterServiceServer(s, &clusterService{Deps: &d})
	api.RegisterWorkerRegistryServiceServer(s, registry)
	api.RegisterWorkersServiceServer(s, &workersService{Deps: &d})
	api.RegisterLocationServiceServer(s, &locationService{Deps: &d})
	api.RegisterOverviewServiceServer(s, &overviewService{Deps: &d})
	trees := &native.Server{Service: d.Native, Entry: d.entry}
	api.RegisterTreeServiceServer(s, trees)
	api.RegisterSessionServiceServer(s, trees)
	api.RegisterSegmentServiceServer(s, trees)
	api.RegisterLockServiceServer(s, trees)
	api.RegisterPendingServiceServer(s, trees)
	api.RegisterSnapshotServiceServer(s, d.Snapshots)
	api.RegisterFsckServiceServer(s, fsck.New(d.Raft, d.Native.Upkeep, d.Snapshots.Stores, d.Integrity))
	api.RegisterIntegrityServiceServer(s, d.Integrity)
	return s
}

// memberGate refuses calls while this master is not in the group, or is suspended.
type memberGate struct{ raft *replica.Replica }

// entered admits all calls to a member of the group, and to others those about entering it.
func (g memberGate) entered(method string) error {
	switch fault := g.raft.Node.Suspended(); {
	case method == api.GroupService_Found_FullMethodName || method == api.GroupService_Leader_FullMethodName:
		return nil
	case fault != nil:
		return errs.Errorf(errs.Unavailable, "master %s is out of service: %s", g.raft.ID(), fault.Error())
	case !g.raft.Running() || g.raft.Apart():
		return errs.E(errs.Unavailable, "", "", replica.ErrNotEntered)
	default:
		return nil
	}
}

func (g memberGate) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if err := g.entered(info.FullMethod); err != nil {
		return nil, err
	}
	reply, err := handler(ctx, req)
	return reply, outside(err)
}

func (g memberGate) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if err := g.entered(info.FullMethod); err != nil {
		return err
	}
	return outside(handler(srv, stream))
}

// outside marks an under-store's error, so that the caller does not try another master.
func outside(err error) error {
	if _, ok := errors.AsType[*namespace.UFSError](err); ok {
		return &rpcerr.Outside{Err: err}
	}
	return err
}
