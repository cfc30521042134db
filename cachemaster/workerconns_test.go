package cachemaster

import (
	"net"
	"sync/atomic"
	"testing"
	"time"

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

// TestForgottenConnection: a worker that has lost its end of a connection, as
// when the network was cut, is asked on another one.
func TestForgottenConnection(t *testing.T) {
	l := &forgetful{Listener: listen(t)}
	w := &fakeWorker{id: "w1"}
	w.serve(t, l)
	p := newWorkerConns(security.Transport{})
	defer func() {
		if err := p.close(); err != nil {
			t.Error(err)
		}
	}()
	workers := []workerAddr{{id: w.id, address: w.address}}
	for range 2 {
		if _, silent := p.cached(t.Context(), workers, 10*time.Second, [][]byte{make([]byte, 16)}); len(silent) > 0 {
			t.Fatal("the worker did not answer")
		}
		l.forget.Store(true)
	}
}
