package cacheworker

import (
	"context"
	"path"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/security"
)

// What passes between a worker and its masters about security. Readers are judged in guest.go.

// mastersOnly makes a gRPC server refuse all others. The one exception is a task of another
// worker, which has the new version of an expired file loaded at its owner.
func mastersOnly(t security.Transport) []grpc.ServerOption {
	admit := func(ctx context.Context, method string) error {
		c, _ := security.CallerIn(ctx)
		if c.Identity.Role == security.Worker && method == api.WorkerService_RunLoadTask_FullMethodName {
			return nil
		}
		if err := t.Admit(c, security.Master); err != nil {
			return t.Refuse(c, path.Base(method), "", err)
		}
		return nil
	}
	return []grpc.ServerOption{
		grpc.ChainUnaryInterceptor(func(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
			if err := admit(ctx, info.FullMethod); err != nil {
				return nil, err
			}
			return handler(ctx, request)
		}),
		grpc.ChainStreamInterceptor(func(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			if err := admit(stream.Context(), info.FullMethod); err != nil {
				return err
			}
			return handler(server, stream)
		}),
	}
}
