package rpcconn

import (
	"errors"
	"fmt"
	"net"
	"os"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"millrace/internal/errs"
	"millrace/internal/security"
)

// TestMain names a proxy that nobody is: the environment is read once, at the
// first connection.
func TestMain(m *testing.M) {
	for _, name := range []string{"HTTP_PROXY", "HTTPS_PROXY"} {
		if err := os.Setenv(name, "http://127.0.0.1:1"); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	os.Exit(m.Run())
}

// answering serves every call with what it returns, and returns the address.
func answering(t *testing.T, answer func(any, grpc.ServerStream) error) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(append(ServerOptions(security.Transport{}), grpc.UnknownServiceHandler(answer))...)
	served := make(chan error, 1)
	go func() { served <- s.Serve(ln) }()
	t.Cleanup(func() {
		s.Stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return ln.Addr().String()
}

func refuse(any, grpc.ServerStream) error { return errs.E(errs.Stale, "ask", "/x", errors.New("old")) }

func TestErrorsPass(t *testing.T) {
	cc, err := Dial(answering(t, refuse), security.Transport{})
	if err != nil {
		t.Fatal(err)
	}
	defer cc.Close()
	err = cc.Invoke(t.Context(), "/any/Call", &emptypb.Empty{}, &emptypb.Empty{})
	if !errors.Is(err, errs.Stale) || err.Error() != "ask /x: old" {
		t.Errorf("got %v", err)
	}
}

// TestNoProxy: an address that is not loopback is connected to directly, too.
// 0.0.0.0 is none for those who decide on proxies, and this host for the kernel.
func TestNoProxy(t *testing.T) {
	_, port, err := net.SplitHostPort(answering(t, refuse))
	if err != nil {
		t.Fatal(err)
	}
	cc, err := Dial(net.JoinHostPort("0.0.0.0", port), security.Transport{})
	if err != nil {
		t.Fatal(err)
	}
	defer cc.Close()
	if err := cc.Invoke(t.Context(), "/any/Call", &emptypb.Empty{}, &emptypb.Empty{}); !errors.Is(err, errs.Stale) {
		t.Errorf("got %v, want the server's answer", err)
	}
}

// TestReturnIsNoticed: one that was away is tried again and again, without
// pauses in which calls fail with what was found long before.
func TestReturnIsNoticed(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	cc, err := Dial(ln.Addr().String(), security.Transport{})
	if err != nil {
		t.Fatal(err)
	}
	defer cc.Close()
	cc.Connect()
	var last time.Time
	for range 12 { // with gRPC's pauses the last would be one of a minute and more
		conn, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
		last = time.Now()
	}
	if err := ln.(*net.TCPListener).SetDeadline(last.Add(10 * mostPause)); err != nil {
		t.Fatal(err)
	}
	conn, err := ln.Accept()
	if err != nil {
		t.Fatalf("it is not tried again: %v", err)
	}
	conn.Close()
}
