package rpc

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"

	"google.golang.org/grpc"
	grpcpeer "google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/internal/group"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/internal/metrics"
	"millrace/cachemaster/internal/mounts"
	"millrace/cachemaster/internal/replica"
	"millrace/cachemaster/internal/rules"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/feature"
)

// clusterService says who is there. Every master answers, from what it knows.
type clusterService struct {
	api.UnimplementedClusterServiceServer

	raft     *replica.Replica
	group    *group.Service
	members  *members.Table
	workers  *members.Pool
	ns       *namespace.Namespace
	mounts   *mounts.Service
	rules    *rules.Service
	counters *metrics.UFSCounters
}

// Status implements api.ClusterServiceServer.
func (s *clusterService) Status(ctx context.Context, _ *api.StatusRequest) (*api.StatusReply, error) {
	s.workers.RefreshCounters(ctx, s.members)
	st := s.raft.State()
	leader := s.raft.LeaderID()
	counters := s.members.Counters()
	members.AddCounters(counters, s.counters.Counters())
	masters, workers := s.group.Masters(st, leader), s.members.Workers()
	return &api.StatusReply{
		ClusterId: st.ClusterID,
		Leader:    leader,
		Masters:   masters,
		Workers:   workers,
		Builds:    s.builds(masters, workers),
		Features:  featuresProto(st),
		Mounts:    convert.Mounts(st),
		Counters:  counters,
		Serving:   leader != "" && (leader != s.raft.ID() || s.raft.Leading()) && s.members.Serving(),
		LeftOut:   leftOutProtos(s.ns.LeftOut()),

		UfsTroubles: s.mounts.Errors(s.group.LeaderErrors()),
		Gateways:    s.members.Gateways(),
		Security:    s.group.SecurityStatus(),
		Rules:       s.rules.Statuses(ctx, st, members.StatusTimeout),

		WorkerCounters: s.members.WorkerCounters(),
	}, nil
}

// CheckUFS implements api.ClusterServiceServer.
func (s *clusterService) CheckUFS(ctx context.Context, r *api.CheckUFSRequest) (*api.CheckUFSReply, error) {
	return s.mounts.Check(ctx, r)
}

// Watch implements api.ClusterServiceServer.
func (s *clusterService) Watch(_ *api.WatchRequest, stream grpc.ServerStreamingServer[api.Membership]) error {
	for {
		changed := s.members.Changed.Next()
		if s.raft.Apart() {
			return errs.E(errs.Unavailable, "watch", "", replica.ErrNotEntered)
		}
		st := s.raft.State()
		hot, valid := s.members.HotBlocks()
		err := stream.Send(&api.Membership{
			ClusterId: st.ClusterID, Placement: convert.Placement(st),
			Workers: s.members.ForClients(), MountsVersion: st.MountsVersion,
			Hot: hot, HotValidMs: valid.Milliseconds(),
		})
		if err != nil {
			return err
		}
		select {
		case <-changed:
		case <-s.raft.Stopping():
			return errs.E(errs.Unavailable, "watch", "", await.ErrStopping)
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
}

// ReportClient implements api.ClusterServiceServer.
func (s *clusterService) ReportClient(ctx context.Context, r *api.ReportClientRequest) (*api.ReportClientReply, error) {
	const maxReport = 16 << 10 // any user sends them, and they go into every status
	if n := proto.Size(r); n > maxReport {
		return nil, errs.E(errs.Invalid, "report", "", fmt.Errorf("%d bytes, at most %d are allowed", n, maxReport))
	}
	if c := r.GetCounters(); c != nil {
		c.UfsRequests = nil // clients make none
	}
	host := ""
	if p, ok := grpcpeer.FromContext(ctx); ok {
		host, _, _ = net.SplitHostPort(p.Addr.String()) // it is for messages
	}
	return &api.ReportClientReply{}, s.members.ReportClient(host, r)
}

// builds counts the members of the cluster by what they run, the version of
// most of them first.
func (s *clusterService) builds(masters []*api.MasterInfo, workers []*api.WorkerInfo) []*api.BuildCount {
	counts := make(map[string]*api.BuildCount)
	of := func(version string) *api.BuildCount {
		if counts[version] == nil {
			counts[version] = &api.BuildCount{Version: version}
		}
		return counts[version]
	}
	of(s.group.Version) // also where the group does not count on this master
	versions := s.group.Versions()
	for _, i := range masters {
		if version, known := versions[i.GetId()]; known {
			of(version).Masters++
		}
	}
	for _, i := range workers {
		if i.GetState() == members.Live || i.GetState() == members.Draining {
			of(i.GetVersion()).Workers++
		}
	}
	for _, c := range s.members.Clients() {
		of(c.Build.GetVersion()).Clients++
	}
	sum := func(c *api.BuildCount) int64 { return c.GetMasters() + c.GetWorkers() + c.GetClients() }
	return slices.SortedFunc(maps.Values(counts), func(a, b *api.BuildCount) int {
		return cmp.Or(cmp.Compare(sum(b), sum(a)), cmp.Compare(a.GetVersion(), b.GetVersion()))
	})
}

func featuresProto(st *fsm.State) []*api.UsedFeature {
	var all []*api.UsedFeature
	for _, f := range st.Features {
		known, _ := feature.Find(f.Name) // else the state would not be open
		all = append(all, &api.UsedFeature{Name: f.Name, Does: known.Does, Version: f.Version})
	}
	return all
}
