package rpcconn

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/protocol"
	"millrace/internal/rpcerr"
	"millrace/internal/security"
)

// wantMismatch makes a plain call, one that may go by a call stream, and one with a stream of answers.
func wantMismatch(t *testing.T, cc *grpc.ClientConn, text string) {
	t.Helper()
	_, plain := api.NewClusterServiceClient(cc).Status(t.Context(), &api.StatusRequest{})
	_, pooled := api.NewTreeServiceClient(cc).Lookup(t.Context(), &api.TreeLookupRequest{})
	stream, streamed := api.NewNamespaceServiceClient(cc).List(t.Context(), &api.ListRequest{})
	if streamed == nil {
		_, streamed = stream.Recv()
	}
	for _, err := range []error{plain, pooled, streamed} {
		if !errors.Is(err, errs.Incompatible) || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %q", err, text)
		}
	}
}

func TestCallerOfAnotherProtocolIsRefused(t *testing.T) {
	t.Parallel()
	address := answering(t, func(any, grpc.ServerStream) error {
		t.Error("a handler was called")
		return nil
	})
	for agent, caller := range map[string]string{
		"":                                      "protocol 1 (release d706dbc8 or earlier)",
		fmt.Sprintf(userAgentFormat, 99, "v 9"): "protocol 99 (version v 9)",
	} {
		cc, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithUserAgent(agent),
			grpc.WithUnaryInterceptor(rpcerr.UnaryClientInterceptor), grpc.WithStreamInterceptor(rpcerr.StreamClientInterceptor))
		must.OK(t, err)
		wantMismatch(t, cc, fmt.Sprintf("the caller speaks %s, and the server protocol %d", caller, protocol.Number))
		must.OK(t, cc.Close())
	}
}

func TestServerWithoutANumberIsRefused(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	s, served := grpc.NewServer(), make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	cc, err := Dial(l.Addr().String(), security.Transport{})
	must.OK(t, err)
	wantMismatch(t, cc, "the server protocol 1 (release d706dbc8 or earlier)")
	s.Stop()
	must.OK(t, errors.Join(<-served, cc.Close()))
}
