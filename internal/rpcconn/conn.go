package rpcconn

import (
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/keepalive"

	"millrace/internal/errs"
	"millrace/internal/rpcerr"
	"millrace/internal/security"
)

// MaxMessage bounds a message, either way, in bytes.
const MaxMessage = 16 << 20

const (
	// window is for flow control, in bytes. gRPC would otherwise estimate one, by a ping each way
	// for each small call.
	window = 4 << 20
	// streamWorkers is how many goroutines a server keeps for calls, with their grown stacks.
	streamWorkers = 32

	// pingAfter is how long a connection may be silent while a call waits, and
	// pingWait how long the answer to a ping may take. A server ends connections
	// that ping more often than each leastPing.
	pingAfter = 10 * time.Second
	pingWait  = 3 * time.Second
	leastPing = 5 * time.Second

	leastPause  = 50 * time.Millisecond // between attempts to connect
	mostPause   = time.Second
	connectTime = 3 * time.Second // of one attempt
)

// Dial makes a connection to the server at address, HOST:PORT, which is
// connected to at the first call, and directly: HTTPS_PROXY and its like are for
// under-stores. What is no address is errs.Invalid.
func Dial(address string, through security.Transport) (*grpc.ClientConn, error) {
	if _, _, err := net.SplitHostPort(address); err != nil {
		return nil, errs.E(errs.Invalid, "connect to", address, err)
	}
	cc, err := grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(through.GRPC()),
		grpc.WithPerRPCCredentials(through.GRPCToken()),
		grpc.WithNoProxy(),
		grpc.WithStaticStreamWindowSize(window), grpc.WithStaticConnWindowSize(window),
		grpc.WithChainUnaryInterceptor(rpcerr.UnaryClientInterceptor, explainUnary, (&streamPool{through: through}).intercept),
		grpc.WithChainStreamInterceptor(rpcerr.StreamClientInterceptor, explainStream),
		grpc.WithUserAgent(userAgent()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(MaxMessage), grpc.MaxCallSendMsgSize(MaxMessage)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingAfter, Timeout: pingWait}),
		// gRPC's own pauses grow to two minutes, in which all calls fail with what
		// was found before.
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: leastPause, Multiplier: 1.6, Jitter: 0.2, MaxDelay: mostPause},
			MinConnectTimeout: connectTime,
		}),
		grpc.WithDisableServiceConfig(),
		grpc.WithIdleTimeout(0),
	)
	if err != nil {
		return nil, errs.E(errs.Invalid, "connect to", address, err)
	}
	return cc, nil
}

// ServerOptions are those of every server. More interceptors may be chained
// behind theirs.
func ServerOptions(through security.Transport) []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.Creds(through.GRPC()),
		grpc.ChainUnaryInterceptor(rpcerr.UnaryServerInterceptor, checkUnary),
		grpc.ChainStreamInterceptor(rpcerr.StreamServerInterceptor, checkStream),
		grpc.UnknownServiceHandler(unknownMethod),
		grpc.ForceServerCodecV2(newServerCodec()),
		grpc.StaticStreamWindowSize(window), grpc.StaticConnWindowSize(window),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.MaxRecvMsgSize(MaxMessage),
		grpc.MaxSendMsgSize(MaxMessage),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: leastPing, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: pingAfter, Timeout: pingWait}),
	}
}
