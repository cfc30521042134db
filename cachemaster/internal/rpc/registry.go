package rpc

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/blockmap"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/convert"
	"millrace/internal/errs"
)

// registryService is what workers tell this master.
type registryService struct {
	api.UnimplementedWorkerRegistryServiceServer
	*Deps
}

// Register implements api.WorkerRegistryServiceServer.
func (s *registryService) Register(ctx context.Context, r *api.RegisterRequest) (*api.RegisterReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	if err := checkWorker(r); err != nil {
		return nil, err
	}
	st := s.Raft.State()
	if c := r.GetClusterId(); c != "" && c != st.ClusterID {
		return nil, errs.E(errs.Invalid, "register worker", r.GetWorkerId(), fmt.Errorf("it belongs to cluster %s, this is %s", c, st.ClusterID)).
			WithHint("use the worker's data directory with its own cluster, or an empty one")
	}
	w := fsm.Worker{
		ID: r.GetWorkerId(), Addresses: convert.AddressesOf(r.GetAddresses()),
		CapacityBytes: r.GetCapacityBytes(), SmallestDirBytes: r.GetSmallestDirBytes(), Host: authz.CallerOf(ctx).Host(),
	}
	w.Draining = st.Workers[w.ID].Draining
	override := s.WholeFileLimit
	limit := st.WholeFileLimit
	if old, ok := st.Workers[w.ID]; ok && old == w {
		limit = fsm.WholeFileLimit(st.Workers, override)
	}
	if st.Workers[w.ID] != w || limit != st.WholeFileLimit {
		c := fsm.Command{RegisterWorker: &fsm.RegisterWorker{Worker: w, WholeFileLimit: override}}
		if _, err := s.Raft.Apply(ctx, c); err != nil {
			return nil, err
		}
		st = s.Raft.State()
	}
	return &api.RegisterReply{ClusterId: st.ClusterID, Placement: convert.Placement(st), Mounts: convert.Mounts(st), Rules: convert.Rules(st)}, nil
}

func checkWorker(r *api.RegisterRequest) error {
	const maxAddress = 4 << 10 // bytes
	a := r.GetAddresses()
	switch {
	case r.GetWorkerId() == "" || len(r.GetWorkerId()) > convert.MaxIDLength:
		return errs.E(errs.Invalid, "register worker", "", fmt.Errorf("worker ID of %d bytes, want 1 to %d", len(r.GetWorkerId()), convert.MaxIDLength))
	case r.GetCapacityBytes() < 0 || r.GetSmallestDirBytes() < 0:
		return errs.E(errs.Invalid, "register worker", r.GetWorkerId(), errors.New("a capacity is negative"))
	case a.GetGrpc() == "" || a.GetData() == "":
		return errs.E(errs.Invalid, "register worker", r.GetWorkerId(), errors.New("an address is missing"))
	case max(len(a.GetGrpc()), len(a.GetData()), len(a.GetHttp()), len(a.GetUnixSocket()), len(a.GetBootId())) > maxAddress:
		return errs.E(errs.Invalid, "register worker", r.GetWorkerId(), fmt.Errorf("an address is longer than %d bytes", maxAddress))
	}
	return nil
}

// Heartbeat implements api.WorkerRegistryServiceServer.
func (s *registryService) Heartbeat(ctx context.Context, r *api.HeartbeatRequest) (*api.HeartbeatReply, error) {
	if err := s.Members.CheckDuplicate(r, s.Raft.Leading()); err != nil {
		return nil, err
	}
	contained := s.History.Hear(r) // before the worker counts as live, and gets orders
	reply, err := s.Members.Heartbeat(r)
	if err != nil {
		return nil, err
	}
	if contained {
		reply.Mark = s.History.Mark()
	} else if err := s.History.Check(ctx, r.GetSeen()); errors.Is(err, errs.Stale) {
		return nil, err
	} else { // this master lags behind, or follows one that has lost its history
		reply.Mounts, reply.Placement, reply.Rules = nil, nil, nil
	}
	reply.MasterId = s.Raft.ID()
	for _, m := range s.Raft.State().Masters {
		reply.Masters = append(reply.Masters, &api.MasterAddress{Id: m.ID, Grpc: m.GRPC})
	}
	return reply, nil
}

// checkRun is an interceptor for the calls that workers make to the leader. It refuses one that has
// overtaken the heartbeat by which the worker would have been refused. The worker tries again.
func (s *registryService) checkRun(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	for _, encoded := range metadata.ValueFromIncomingContext(ctx, api.WorkerRunKey) {
		run := &api.WorkerRun{}
		if err := proto.Unmarshal([]byte(encoded), run); err != nil {
			return nil, errs.E(errs.Invalid, "read the metadata", api.WorkerRunKey, err)
		}
		if s.Members.Displaced(run.GetWorkerId(), run.GetStartEpoch()) {
			return nil, errs.Errorf(errs.Unavailable, "the masters have last heard another process with this worker's ID")
		}
		if err := s.History.Check(ctx, run.GetSeen()); errors.Is(err, errs.Stale) {
			return nil, errs.Errorf(errs.Unavailable, "%s", err.Error())
		} else if err != nil {
			return nil, err
		}
	}
	return handler(ctx, req)
}

// ReportBlocks implements api.WorkerRegistryServiceServer.
func (s *registryService) ReportBlocks(_ context.Context, r *api.ReportBlocksRequest) (*api.ReportBlocksReply, error) {
	id := r.GetWorkerId()
	if _, ok := s.Raft.State().Workers[id]; !ok {
		return nil, errs.E(errs.NotFound, "report blocks", id, errors.New("the worker is not registered"))
	}
	return &api.ReportBlocksReply{NeedFull: s.Blocks.Apply(block.WorkerID(id), reportOf(r))}, nil
}

func reportOf(r *api.ReportBlocksRequest) blockmap.Report {
	return blockmap.Report{
		Epoch: r.GetStartEpoch(), Sequence: r.GetSequence(),
		First: r.GetFullFirst(), Part: r.GetFullPart(), Last: r.GetFullLast(),
		Cached: r.GetCached(), Gone: r.GetGone(),
	}
}
