package longcall

import (
	"context"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/internal/progress"
)

// NewServer is grpc.NewServer for a server that serves api.ProgressService. It tracks a call once
// the interceptors of opts have admitted it.
func NewServer(opts ...grpc.ServerOption) *grpc.Server {
	c := &calls{}
	s := grpc.NewServer(append(opts, grpc.ChainUnaryInterceptor(c.unary), grpc.ChainStreamInterceptor(c.stream))...)
	api.RegisterProgressServiceServer(s, c)
	return s
}

// calls are the running calls of a server that have an ID.
type calls struct {
	api.UnimplementedProgressServiceServer

	meters sync.Map // *meter by ID
}

// meter sums the reports of one call.
type meter struct{ steps, files, bytes, found atomic.Int64 }

func (m *meter) add(s progress.Step) {
	m.found.Add(s.Found)
	m.files.Add(s.Files)
	m.bytes.Add(s.Bytes)
	m.steps.Add(1)
}

func (m *meter) read() *api.CallProgress {
	return &api.CallProgress{Steps: m.steps.Load(), Files: m.files.Load(), Bytes: m.bytes.Load(), TotalFiles: m.found.Load()}
}

// GetProgress implements api.ProgressServiceServer.
func (c *calls) GetProgress(_ context.Context, r *api.GetProgressRequest) (*api.CallProgress, error) {
	found, _ := c.meters.Load(r.GetCall())
	if m, running := found.(*meter); running {
		return m.read(), nil
	}
	return &api.CallProgress{}, nil
}

// track returns the context for the handler of a call. end is nil if the call has no ID.
func (c *calls) track(ctx context.Context) (_ context.Context, end func()) {
	ids := metadata.ValueFromIncomingContext(ctx, api.CallKey)
	if len(ids) == 0 {
		return ctx, nil
	}
	m := &meter{}
	c.meters.Store(ids[0], m)
	return progress.With(ctx, m.add), func() {
		c.meters.Delete(ids[0])
		if last, err := proto.Marshal(m.read()); err == nil && len(last) > 0 {
			_ = grpc.SetTrailer(ctx, metadata.Pairs(api.ProgressKey, string(last))) // it fails only if the caller is gone
		}
	}
}

func (c *calls) unary(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	ctx, end := c.track(ctx)
	if end != nil {
		defer end()
	}
	return handler(ctx, request)
}

func (c *calls) stream(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if ctx, end := c.track(stream.Context()); end != nil {
		defer end()
		stream = trackedStream{stream, progress.Reporter(ctx)}
	}
	return handler(server, stream)
}

type trackedStream struct {
	grpc.ServerStream

	report progress.Func
}

// Context implements grpc.ServerStream.
func (s trackedStream) Context() context.Context {
	return progress.With(s.ServerStream.Context(), s.report)
}
