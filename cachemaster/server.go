package cachemaster

import (
	"context"
	"errors"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/rpcconn"
	"millrace/internal/rpcerr"
)

const (
	// maxConnections is the limit that the peers share. A client has one connection to a master.
	maxConnections = 16384
	// maxStreams bounds the calls under way on one connection.
	maxStreams = 4096
)

func (m *Master) newServer() *grpc.Server {
	g := &guard{m: m, table: policies()}
	s := grpc.NewServer(append(rpcconn.ServerOptions(m.deps.Security),
		grpc.ChainUnaryInterceptor(g.unary, m.unaryOnceRunning),
		grpc.ChainStreamInterceptor(g.stream, m.streamOnceRunning),
		grpc.MaxConcurrentStreams(maxStreams),
	)...)
	api.RegisterNamespaceServiceServer(s, &namespaceService{m: m})
	api.RegisterUFSServiceServer(s, &ufsService{m: m})
	api.RegisterClusterServiceServer(s, &clusterService{m: m})
	api.RegisterWorkersServiceServer(s, &workersService{m: m})
	api.RegisterLocationServiceServer(s, &locationService{m: m})
	api.RegisterWorkerRegistryServiceServer(s, &registryService{m: m})
	api.RegisterGroupServiceServer(s, &groupService{m: m})
	api.RegisterNoticeServiceServer(s, &noticeService{m: m})
	api.RegisterAccessServiceServer(s, &accessService{m: m})
	api.RegisterWriteServiceServer(s, &writeService{m: m, guard: g})
	api.RegisterOverviewServiceServer(s, &overviewService{m: m})
	m.serveJobs(s)
	m.serveRules(s)
	return s
}

// entered refuses a call to a master that has not entered the group, or left it
// and knows nothing new, save those that are about entering it.
func (m *Master) entered(method string) error {
	if m.running.Load() && !m.isApart() || method == api.GroupService_Found_FullMethodName || method == api.GroupService_Leader_FullMethodName {
		return nil
	}
	return errs.E(errs.Unavailable, "", "", errNotEntered)
}

var errNotEntered = errors.New("this master has not entered the group")

func (m *Master) unaryOnceRunning(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if err := m.entered(info.FullMethod); err != nil {
		return nil, err
	}
	reply, err := handler(ctx, req)
	return reply, outside(err)
}

func (m *Master) streamOnceRunning(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if err := m.entered(info.FullMethod); err != nil {
		return err
	}
	return outside(handler(srv, stream))
}

// outside says of an under-store's error to those who called that this master is
// well, and that no other one could do better.
func outside(err error) error {
	if _, ok := errors.AsType[*namespace.UFSError](err); ok {
		return &rpcerr.Outside{Err: err}
	}
	return err
}
