package rpcconn

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/internal/security"
)

const (
	// maxIdle bounds the call streams of a connection that wait for a call.
	maxIdle = 64
	// maxOnStream is the size in bytes above which a request gains nothing from one.
	maxOnStream = 1 << 20
)

// errNotBegun says that the server has certainly not begun a call.
var errNotBegun = errors.New("the call stream has ended")

// isFrequent reports whether a method is called for each file, and so goes on call streams. These ignore
// each grpc.CallOption.
func isFrequent(method string) bool {
	switch method {
	case api.TreeService_Lookup_FullMethodName, api.TreeService_ReadDir_FullMethodName, api.TreeService_InodeXattrs_FullMethodName,
		api.TreeService_Change_FullMethodName, api.SegmentService_Commit_FullMethodName, api.SegmentService_Extents_FullMethodName,
		api.LockService_SetLock_FullMethodName, api.NamespaceService_Stat_FullMethodName, api.WriteService_OpenWrite_FullMethodName,
		api.WriteService_Committed_FullMethodName, api.UploadService_Upload_FullMethodName:
		return true
	default:
		return false
	}
}

// streamPool has the call streams of one connection. They end with it.
type streamPool struct {
	through security.Transport

	mu   sync.Mutex
	idle []*callStream // the one that was used last is last
}

// callStream is the client's end of one. It carries one call at a time.
type callStream struct {
	stream api.CallService_CallsClient
	end    context.CancelFunc
	server credentials.AuthInfo
	own    *servedStream // nil unless the server is in this process
}

// intercept is a grpc.UnaryClientInterceptor. A call for which no stream is to be had goes the plain way.
func (p *streamPool) intercept(ctx context.Context, method string, request, reply any, cc *grpc.ClientConn, plain grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if isFrequent(method) && ctx.Err() == nil && cc.GetState() == connectivity.Ready {
		if err := p.call(ctx, cc, method, request, reply); !errors.Is(err, errNotBegun) {
			return err
		}
	}
	return plain(ctx, method, request, reply, cc, opts...)
}

func (p *streamPool) call(ctx context.Context, cc *grpc.ClientConn, method string, request, reply any) error {
	given, _ := metadata.FromOutgoingContext(ctx)
	encoded, err := encode(request)
	if err != nil || len(encoded) > maxOnStream || len(given[api.CallKey]) > 0 { // a long call needs its trailer
		return errNotBegun
	}
	s := p.take(ctx, cc)
	if s == nil {
		return errNotBegun
	}
	r := &api.CallRequest{Method: method, Request: encoded}
	if r.Headers, err = p.headers(ctx, given, s); err != nil {
		p.put(s)
		return errNotBegun // gRPC reports it
	}
	if deadline, ok := ctx.Deadline(); ok {
		r.TimeoutNs = max(int64(time.Until(deadline)), 1)
	}
	keep := context.AfterFunc(ctx, s.end) // which cancels the handler
	answer, err := s.exchange(ctx, r)
	if keep() && err == nil {
		p.put(s)
	} else {
		s.end()
	}
	switch {
	case err == nil:
		return decode(answer, reply)
	case ctx.Err() != nil:
		return status.FromContextError(ctx.Err()).Err()
	case errors.Is(err, errNotBegun):
		p.endIdle() // they have waited longer
	}
	return err
}

// take returns an idle stream, or else a new one; nil if the server gives none.
func (p *streamPool) take(ctx context.Context, cc *grpc.ClientConn) (s *callStream) {
	p.mu.Lock()
	if last := len(p.idle) - 1; last >= 0 {
		s, p.idle = p.idle[last], p.idle[:last]
	}
	p.mu.Unlock()
	if s == nil {
		s, _ = openStream(ctx, cc) // the plain call says why there is none
	}
	return s
}

func (p *streamPool) put(s *callStream) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == maxIdle {
		s.end()
		return
	}
	p.idle = append(p.idle, s)
}

func (p *streamPool) endIdle() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.idle {
		s.end()
	}
	p.idle = nil
}

// headers returns the metadata that a plain call would have.
func (p *streamPool) headers(ctx context.Context, given metadata.MD, s *callStream) (all []*api.CallHeader, _ error) {
	for key, values := range given {
		for _, value := range values {
			all = append(all, &api.CallHeader{Key: key, Value: []byte(value)})
		}
	}
	identity, err := p.through.CallHeaders(ctx, s.server)
	for key, value := range identity {
		all = append(all, &api.CallHeader{Key: key, Value: []byte(value)})
	}
	return all, err
}

// openStream returns when the server has accepted the stream, which outlasts ctx.
func openStream(ctx context.Context, cc *grpc.ClientConn) (_ *callStream, err error) {
	life, end := context.WithCancel(context.Background())
	defer context.AfterFunc(ctx, end)()
	defer func() {
		if err != nil {
			end()
		}
	}()
	stream, err := api.NewCallServiceClient(cc).Calls(life) //nolint:contextcheck // it has nothing of this caller
	if err != nil {
		return nil, err
	}
	header, _ := stream.Header() // Recv says why there is none
	id := header.Get(streamKey)
	if len(id) == 0 {
		_, err = stream.Recv()
		return nil, cmp.Or(err, errNotBegun)
	}
	server, _ := peer.FromContext(stream.Context()) //nolint:contextcheck // only that has the peer
	own, _ := ownStreams.Load(streamName{id[0], server.LocalAddr.String()})
	s := &callStream{stream: stream, end: end, server: server.AuthInfo}
	s.own, _ = own.(*servedStream)
	return s, nil
}

// exchange sends a call and waits for its reply. After an error the stream is of no more use.
func (s *callStream) exchange(ctx context.Context, r *api.CallRequest) (reply *api.CallReply, err error) {
	if s.own != nil {
		return s.own.exchange(ctx, r)
	}
	if err = s.stream.Send(r); err == nil {
		reply, err = s.stream.Recv()
	}
	if errors.Is(err, io.EOF) { // nothing was sent, or the server has ended the stream in order
		return nil, errNotBegun
	}
	return reply, err
}

// exchange is that of a client in the server's process. The handler runs in the stream's goroutine, so the
// caller keeps its deadline even if a disk hangs.
func (s *servedStream) exchange(ctx context.Context, r *api.CallRequest) (*api.CallReply, error) {
	select {
	case s.requests <- r:
	case <-s.ctx.Done():
		return nil, errNotBegun
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case reply := <-s.replies:
		return reply, nil
	case <-s.ctx.Done():
		if len(s.replies) > 0 {
			return <-s.replies, nil
		}
		return nil, status.Error(codes.Unavailable, "the connection was closed during the call")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// decode fills reply, or returns the status of a call that has failed.
func decode(answer *api.CallReply, reply any) error {
	b, into, failure := answer.GetReply(), reply.(proto.Message), &statuspb.Status{} //nolint:forcetypeassert // generated code passes nothing else
	if len(answer.GetStatus()) > 0 {
		b, into = answer.GetStatus(), failure
	}
	if err := proto.Unmarshal(b, into); err != nil {
		return status.Errorf(codes.Internal, "decode the reply: %v", err)
	}
	return status.ErrorProto(failure) // nil for the zero value
}
