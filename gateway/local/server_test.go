package local

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"millrace/gateway/local/localtest"
)

// queueListener has the connections that are put into it, and then an error.
type queueListener struct{ conns chan net.Conn }

var errNoMore = errors.New("no more connections")

func (l queueListener) Accept() (net.Conn, error) {
	if nc, ok := <-l.conns; ok {
		return nc, nil
	}
	return nil, errNoMore
}

func (l queueListener) Close() error   { return nil }
func (l queueListener) Addr() net.Addr { return &net.UnixAddr{Name: "queue", Net: "unix"} }

// Run ends at an error of the listener although programs are connected.
func TestListenerFails(t *testing.T) {
	inner, err := new(net.ListenConfig).Listen(t.Context(), "unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	defer inner.Close()
	l := queueListener{make(chan net.Conn)}
	s, err := New(DefaultConfig(), Deps{Client: newFakeClient(), Listener: l}, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Run(t.Context()) }()
	c, err := localtest.Dial(t.Context(), inner.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	nc, err := inner.Accept()
	if err != nil {
		t.Fatal(err)
	}
	l.conns <- nc
	call(t, c, m{"op": "hello"}, nil)
	close(l.conns)
	select {
	case err := <-done:
		if !errors.Is(err, errNoMore) {
			t.Error(err)
		}
	case <-time.After(time.Minute):
		t.Error("it goes on")
		c.Close()
		<-done //nolint:errcheck // the test has failed
	}
}

// One more program than may connect holds up the next ones for a moment only, if it does
// not take its answer.
func TestRefusedProgramTakesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := queueListener{make(chan net.Conn)}
		cfg := DefaultConfig()
		cfg.Connections = 1
		s, err := New(cfg, Deps{Client: newFakeClient(), Listener: l}, slog.New(slog.DiscardHandler), nil)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- s.Run(ctx) }()
		began := time.Now()
		for range 3 {
			ours, theirs := net.Pipe()
			t.Cleanup(func() { theirs.Close() })
			l.conns <- ours
		}
		if took := time.Since(began); took != refuseTimeout {
			t.Errorf("the next one waited for %v, want %v", took, refuseTimeout)
		}
		cancel()
		close(l.conns)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// A read that a shutdown cuts off gets no answer, so that its client repeats it.
func TestShutdownIsNoErrorOfARequest(t *testing.T) {
	for range 50 { // the answer would race with the close of the connection
		f := newFakeClient()
		f.add(t, "/f", "1", []byte("x"), "")
		f.hang = true
		g := serve(t, f)
		c := g.dial(t)
		if err := c.Send([]byte(`{"op":"read","items":[{"path":"/f"}]}`)); err != nil {
			t.Fatal(err)
		}
		<-f.hanged
		g.stop()
		if a, err := c.Receive(); err == nil {
			t.Fatalf("answered %s", a.JSON)
		}
	}
}
