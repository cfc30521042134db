// Package reporttest has a fake master for the tests of a worker.
package reporttest

import (
	"context"
	"iter"
	"maps"
	"net"
	"sync"
	"testing"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/rpcconn"
	"millrace/internal/rpcerr"
	"millrace/internal/security"
	"millrace/tier"
)

// Master keeps a registry and a block map as a master does. While it serves, its fields
// are accessed through Set and Count.
type Master struct {
	mu           sync.Mutex
	ID           string
	Group        []*api.MasterAddress
	Cluster      string
	Down         bool // every call fails
	Follower     bool // does not register
	Refuses      error
	Mark         *api.HistoryMark // nil: its release has none
	Known        bool             // the worker
	Mounts       *api.Mounts
	Placement    *api.Placement
	Beats        int
	Registers    int
	Fulls        int // complete full reports
	Reports      int
	Epoch        uint64
	Sequence     uint64
	wantFull     bool
	inFull       bool
	Blocks       map[uint64]bool // by location hash: whole
	Finds        []*api.FindBlocksRequest
	Holders      []*api.Holder // of every block; also those that have none of it
	LastBeat     *api.HeartbeatRequest
	left         bool // a heartbeat said so; one that was given up may still arrive after it
	LastRegister *api.RegisterRequest
}

// NewMaster returns a master that knows no worker.
func NewMaster() *Master {
	return &Master{Cluster: "C1", Blocks: make(map[uint64]bool), wantFull: true}
}

func (m *Master) heartbeat(in *api.HeartbeatRequest) (*api.HeartbeatReply, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.Down {
		return nil, errs.Unavailable
	}
	if m.Refuses != nil {
		return nil, m.Refuses
	}
	m.Beats++
	m.LastBeat, m.left = in, m.left || in.GetLeaving()
	if m.Epoch != in.GetStartEpoch() {
		m.Epoch, m.Sequence, m.wantFull, m.inFull = in.GetStartEpoch(), 0, true, false
	}
	out := &api.HeartbeatReply{
		Registered: m.Known, NeedFull: m.wantFull && !m.inFull, ClusterId: m.Cluster, MasterId: m.ID, Masters: m.Group,
		Mark: m.Mark,
	}
	if m.Known && in.GetMountsVersion() != m.Mounts.GetVersion() {
		out.Mounts = m.Mounts
	}
	if m.Known && in.GetPlacementEpoch() < m.Placement.GetEpoch() {
		out.Placement = m.Placement
	}
	return out, nil
}

func (m *Master) register(in *api.RegisterRequest) (*api.RegisterReply, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.Down:
		return nil, errs.Unavailable
	case m.Follower:
		return nil, &rpcerr.NotLeader{}
	}
	m.Registers++
	m.LastRegister = in
	m.Known = true
	return &api.RegisterReply{ClusterId: m.Cluster, Mounts: m.Mounts, Placement: m.Placement}, nil
}

func (m *Master) report(in *api.ReportBlocksRequest) (*api.ReportBlocksReply, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.Down {
		return nil, errs.Unavailable
	}
	m.Reports++
	fits := in.GetStartEpoch() == m.Epoch && in.GetSequence() == m.Sequence+1
	m.Sequence = in.GetSequence()
	switch {
	case in.GetFullFirst():
		clear(m.Blocks)
		m.inFull = true
	case !fits:
		m.wantFull, m.inFull = true, false
		return &api.ReportBlocksReply{NeedFull: true}, nil
	case m.wantFull && !m.inFull:
		return &api.ReportBlocksReply{NeedFull: true}, nil
	}
	for _, l := range in.GetCached() {
		m.Blocks[l&^1] = l&1 != 0
	}
	for _, h := range in.GetGone() {
		delete(m.Blocks, h)
	}
	if in.GetFullLast() {
		m.wantFull, m.inFull = false, false
		m.Fulls++
	}
	return &api.ReportBlocksReply{}, nil
}

func (m *Master) find(in *api.FindBlocksRequest) (*api.FindBlocksReply, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.Finds = append(m.Finds, in)
	out := &api.FindBlocksReply{Workers: m.Holders, Others: uint32(len(m.Holders))}
	for range in.GetBlocks() {
		holders := &api.Holders{}
		for i, h := range m.Holders {
			if h.GetId() != in.GetWorkerId() {
				holders.Workers = append(holders.Workers, uint32(i))
			}
		}
		out.Blocks = append(out.Blocks, holders)
	}
	return out, nil
}

// Set changes the master under its lock.
func (m *Master) Set(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

// Count reads one of the master's numbers.
func (m *Master) Count(n *int) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return *n
}

// BlockMap returns, by location hash, whether each reported block is whole.
func (m *Master) BlockMap() map[uint64]bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.Blocks)
}

// Client is a Master without a network in between.
type Client struct{ *Master }

// Heartbeat implements api.WorkerRegistryServiceClient.
func (m Client) Heartbeat(_ context.Context, in *api.HeartbeatRequest, _ ...grpc.CallOption) (*api.HeartbeatReply, error) {
	return m.heartbeat(in)
}

// Register implements api.WorkerRegistryServiceClient.
func (m Client) Register(_ context.Context, in *api.RegisterRequest, _ ...grpc.CallOption) (*api.RegisterReply, error) {
	return m.register(in)
}

// ReportBlocks implements api.WorkerRegistryServiceClient.
func (m Client) ReportBlocks(_ context.Context, in *api.ReportBlocksRequest, _ ...grpc.CallOption) (*api.ReportBlocksReply, error) {
	return m.report(in)
}

// BlockMap returns what Master.BlockMap should be for these blocks.
func BlockMap(blocks iter.Seq[tier.BlockState]) map[uint64]bool {
	all := make(map[uint64]bool)
	for b := range blocks {
		all[block.Key{File: b.File, Index: b.Index}.LocationHash()] = b.Whole
	}
	return all
}

// Leaves reports whether the master has heard that the worker leaves.
func (m *Master) Leaves() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.left
}

// grpcMaster is a Master on a loopback port.
type grpcMaster struct {
	api.UnimplementedWorkerRegistryServiceServer
	*Master
}

func (m grpcMaster) Heartbeat(_ context.Context, in *api.HeartbeatRequest) (*api.HeartbeatReply, error) {
	return m.heartbeat(in)
}

func (m grpcMaster) Register(_ context.Context, in *api.RegisterRequest) (*api.RegisterReply, error) {
	return m.register(in)
}

func (m grpcMaster) ReportBlocks(_ context.Context, in *api.ReportBlocksRequest) (*api.ReportBlocksReply, error) {
	return m.report(in)
}

// locationMaster is the same for callers that ask where blocks are.
type locationMaster struct {
	api.UnimplementedLocationServiceServer
	m *Master
}

func (m locationMaster) FindBlocks(_ context.Context, in *api.FindBlocksRequest) (*api.FindBlocksReply, error) {
	return m.m.find(in)
}

// Serve serves m on a loopback port until the test ends, and returns its address.
func Serve(t *testing.T, m *Master) (addr string) {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(rpcconn.ServerOptions(security.Transport{})...)
	api.RegisterWorkerRegistryServiceServer(s, grpcMaster{Master: m})
	api.RegisterLocationServiceServer(s, locationMaster{m: m})
	var g sync.WaitGroup
	g.Go(func() {
		if err := s.Serve(l); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() { s.Stop(); g.Wait() })
	return l.Addr().String()
}
