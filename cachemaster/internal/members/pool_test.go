package members

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
)

// forgetful is a listener whose connections end without a word when bytes come
// and it has forgotten them.
type forgetful struct {
	net.Listener

	forget atomic.Bool
}

type forgottenConn struct {
	*net.TCPConn

	l *forgetful
}

func (l *forgetful) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &forgottenConn{TCPConn: c.(*net.TCPConn), l: l}, nil
}

func (c *forgottenConn) Read(p []byte) (int, error) {
	n, err := c.TCPConn.Read(p)
	if n > 0 && c.l.forget.CompareAndSwap(true, false) {
		_ = c.SetLinger(0)
		_ = c.Close()
		return 0, net.ErrClosed
	}
	return n, err
}

type emptyWorker struct {
	api.UnimplementedWorkerServiceServer
}

func (emptyWorker) Cached(context.Context, *api.CachedRequest) (*api.CachedReply, error) {
	return &api.CachedReply{}, nil
}

// TestForgottenConnection: a worker that has lost its end of a connection, as
// when the network was cut, is asked on another one.
func TestForgottenConnection(t *testing.T) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l, server := &forgetful{Listener: inner}, grpc.NewServer(rpcconn.ServerOptions(security.Transport{})...)
	api.RegisterWorkerServiceServer(server, emptyWorker{})
	go func() { _ = server.Serve(l) }()
	defer server.Stop()
	p := NewPool(security.Transport{}, 10*time.Second, nil)
	defer func() {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	}()
	workers := []Worker{{ID: "w1", Address: l.Addr().String()}}
	for range 2 {
		if _, silent := p.Cached(t.Context(), workers, [][]byte{make([]byte, 16)}); len(silent) > 0 {
			t.Fatal("the worker did not answer")
		}
		l.forget.Store(true)
	}
}
