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
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/internal/replica"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// clusterService says who is there. Every master answers, from what it knows.
type clusterService struct {
	api.UnimplementedClusterServiceServer
	*Deps
}

// Status implements api.ClusterServiceServer.
func (s *clusterService) Status(ctx context.Context, _ *api.StatusRequest) (*api.StatusReply, error) {
	s.Workers.RefreshCounters(ctx, s.Members)
	st := s.Raft.State()
	leader := s.Raft.LeaderID()
	counters := s.Members.Counters()
	members.AddCounters(counters, s.Counters.Counters())
	masters, workers := s.Group.Masters(st, leader), s.Members.Workers()
	return &api.StatusReply{
		ClusterId: st.ClusterID,
		Leader:    leader,
		Masters:   masters,
		Workers:   workers,
		Builds:    s.countBuilds(masters, workers),
		Features:  featuresProto(st),
		Mounts:    convert.Mounts(st),
		Counters:  counters,
		Serving:   leader != "" && (leader != s.Raft.ID() || s.Raft.Leading()) && s.Members.Serving(),
		LeftOut:   leftOutProtos(s.Namespace.LeftOut()),

		UfsTroubles: s.Mounts.Errors(s.Group.LeaderErrors()),
		Gateways:    s.Members.Gateways(),
		Security:    s.Group.SecurityStatus(),
		Rules:       s.Rules.Statuses(ctx, st, members.StatusTimeout),
		Native:      s.Group.NativeHealth(),
		OldImage:    s.Group.OldImage(),

		DamagedMasters: s.Group.DamagedMasters(),
		MasterDisks:    s.Group.MasterDisks(),
		WorkerCounters: s.Members.WorkerCounters(),
	}, nil
}

// CheckUFS implements api.ClusterServiceServer.
func (s *clusterService) CheckUFS(ctx context.Context, r *api.CheckUFSRequest) (*api.CheckUFSReply, error) {
	return s.Mounts.Check(ctx, r)
}

// Watch implements api.ClusterServiceServer.
func (s *clusterService) Watch(_ *api.WatchRequest, stream grpc.ServerStreamingServer[api.Membership]) error {
	for {
		changed := s.Members.Changed.Next()
		if s.Raft.Apart() {
			return errs.E(errs.Unavailable, "watch", "", replica.ErrNotEntered)
		}
		st := s.Raft.State()
		hot, valid := s.Members.HotBlocks()
		err := stream.Send(&api.Membership{
			ClusterId: st.ClusterID, Placement: convert.Placement(st),
			Workers: s.Members.ForClients(), MountsVersion: st.MountsVersion,
			Hot: hot, HotValidMs: valid.Milliseconds(), Masters: st.MasterAddresses(),
		})
		if err != nil {
			return err
		}
		if err := await.Receive(stream.Context(), s.Raft.Stopping(), changed); err != nil {
			return err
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
	if c, g := authz.CallerOf(ctx), r.GetGateway(); g != nil && c.Identity.Role != security.Gateway && !c.Rights.May(access.Admin, "/") {
		g.WebhdfsAdvertised = "" // readers are sent there, with their tokens
	}
	host := ""
	if p, ok := grpcpeer.FromContext(ctx); ok {
		host, _, _ = net.SplitHostPort(p.Addr.String()) // it is for messages
	}
	return &api.ReportClientReply{}, s.Members.ReportClient(host, r)
}

// countBuilds counts the members of the cluster by what they run, the version of
// most of them first.
func (s *clusterService) countBuilds(masters []*api.MasterInfo, workers []*api.WorkerInfo) []*api.BuildCount {
	counts := make(map[string]*api.BuildCount)
	of := func(version string) *api.BuildCount {
		if counts[version] == nil {
			counts[version] = &api.BuildCount{Version: version}
		}
		return counts[version]
	}
	of(s.Group.Version) // also where the group does not count on this master
	versions := s.Group.Versions()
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
	for _, c := range s.Members.Clients() {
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
		all = append(all, &api.UsedFeature{Name: f.Name, Does: f.Does(), Version: f.Version})
	}
	return all
}
