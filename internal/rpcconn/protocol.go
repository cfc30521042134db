package rpcconn

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"millrace/internal/protocol"
)

// A caller has its protocol number and version in its user agent, and the server checks that before
// anything else. Servers of protocol.Unnumbered check nothing, but their services have other names.

const userAgentFormat = "millrace/%d (%q)"

func userAgent() string { return fmt.Sprintf(userAgentFormat, protocol.Number, protocol.Version) }

// checkCaller refuses a call of another protocol.
func checkCaller(ctx context.Context) error {
	agent := strings.Join(metadata.ValueFromIncomingContext(ctx, "user-agent"), " ")
	caller := protocol.Peer{Number: protocol.Unnumbered}
	_, _ = fmt.Sscanf(agent, userAgentFormat, &caller.Number, &caller.Version) // what it lacks stays
	return protocol.Check(caller, protocol.Own())
}

func checkUnary(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if err := checkCaller(ctx); err != nil {
		return nil, err
	}
	return handler(ctx, request)
}

func checkStream(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if err := checkCaller(stream.Context()); err != nil {
		return err
	}
	return handler(service, stream)
}

// unknownMethod handles the calls that no service has, so that checkStream sees them too.
func unknownMethod(_ any, stream grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(stream)
	return status.Errorf(codes.Unimplemented, "unknown method %.200q", method)
}

// explain replaces the answer of a server that has no protocol number, and so none of the services.
func explain(err error) error {
	if s, ok := status.FromError(err); ok && s.Code() == codes.Unimplemented && strings.HasPrefix(s.Message(), "unknown service ") {
		return protocol.Check(protocol.Own(), protocol.Peer{Number: protocol.Unnumbered})
	}
	return err
}

func explainUnary(ctx context.Context, method string, request, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	return explain(invoke(ctx, method, request, reply, cc, opts...))
}

func explainStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, cc, method, opts...)
	if err != nil {
		return nil, err
	}
	return explainedStream{stream}, nil
}

type explainedStream struct{ grpc.ClientStream }

// RecvMsg implements grpc.ClientStream.
func (s explainedStream) RecvMsg(m any) error { return explain(s.ClientStream.RecvMsg(m)) }
