package security

import (
	"cmp"
	"context"
	"errors"
	"net"
	"strings"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// How a token goes with a call.
const (
	tokenHeader = "authorization"
	tokenScheme = "Bearer "
)

// GRPC returns what both ends of gRPC use on connections that gRPC itself makes and accepts. A
// server must authorize each call, by CallerIn.
func (t Transport) GRPC() credentials.TransportCredentials { return grpcCredentials{t} }

// GRPCToken returns what adds to this process's calls its token, if it has one, and the user
// for whom they are made.
func (t Transport) GRPCToken() credentials.PerRPCCredentials { return grpcCredentials{t} }

type grpcCredentials struct{ t Transport }

// authInfo is what gRPC keeps of a handshake.
type authInfo struct{ Caller }

func (authInfo) AuthType() string { return "millrace" }

func (g grpcCredentials) ClientHandshake(ctx context.Context, _ string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, err := g.t.secure(ctx, raw)
	conn = Bulk(conn)
	return conn, authInfo{Caller{TLS: Private(conn)}}, err
}

func (g grpcCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, c, err := g.t.Accept(raw)
	conn = Bulk(conn)
	c.TLS = c.TLS && Private(conn)
	return conn, authInfo{c}, err
}

func (g grpcCredentials) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	request, _ := credentials.RequestInfoFromContext(ctx)
	return g.t.CallHeaders(ctx, request.AuthInfo)
}

// CallHeaders returns what GRPCToken adds to a call on a connection.
func (t Transport) CallHeaders(ctx context.Context, conn credentials.AuthInfo) (headers map[string]string, err error) {
	info, _ := conn.(authInfo)
	switch m := t.material(); {
	case m == nil || !info.TLS || cmp.Or(t.to, Master) != Master:
	case t.relay:
		headers, err = m.relayHeaders(ctx)
	case m.token != "":
		headers = map[string]string{tokenHeader: tokenScheme + m.token}
	}
	return t.addUserHeaders(ctx, headers), err
}

func (grpcCredentials) RequireTransportSecurity() bool            { return false }
func (grpcCredentials) OverrideServerName(string) error           { return nil }
func (g grpcCredentials) Clone() credentials.TransportCredentials { return g }

func (grpcCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "millrace"}
}

// CallerIn returns who makes a call to a gRPC server, and the token that it sent over TLS,
// which is not verified yet.
func CallerIn(ctx context.Context) (c Caller, token string) {
	p, _ := peer.FromContext(ctx)
	info, ok := cmp.Or(p, &peer.Peer{}).AuthInfo.(authInfo)
	if !ok {
		return Caller{Refused: refusal(errors.New("the call came by no known connection"))}, ""
	}
	if info.TLS {
		token = strings.TrimPrefix(strings.Join(metadata.ValueFromIncomingContext(ctx, tokenHeader), ""), tokenScheme)
	}
	return info.Caller, token
}
