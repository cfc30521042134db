package security_test

import (
	"bytes"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"testing"

	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
)

// sockets returns the two ends of a TCP connection.
func sockets(t *testing.T) (near, far net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	defer l.Close()
	near, err = net.Dial("tcp", l.Addr().String())
	must.OK(t, err)
	far, err = l.Accept()
	must.OK(t, err)
	t.Cleanup(func() { near.Close(); far.Close() })
	return near, far
}

// gRPC leaves TLS only if a worker lists the caller's network, and the caller moves file data.
func TestUnencryptedCalls(t *testing.T) {
	a := securitytest.New(t)
	listing := func(role security.Role, networks ...string) security.Transport {
		cfg := a.Config(role, "server")
		cfg.UnencryptedNetworks = networks
		return securitytest.Open(t, cfg, role)
	}
	peer := a.Transport(security.Worker, "peer")
	for i, c := range []struct {
		from, to security.Transport
		private  bool
	}{
		{peer.ForBulk(), listing(security.Worker, "fd00::/8", "127.0.0.1/32"), false},
		{peer.ForBulk(), listing(security.Worker, "127.0.0.2/32"), true},
		{peer.ForBulk(), listing(security.Worker), true},
		{peer.To(security.Worker), listing(security.Worker, "0.0.0.0/0"), true},
		{peer.ForBulk().To(security.Master), listing(security.Master, "0.0.0.0/0"), true},
	} {
		near, far := sockets(t)
		var client sync.WaitGroup
		client.Go(func() {
			defer near.Close()
			conn, _, err := c.from.GRPC().ClientHandshake(t.Context(), "", near)
			if err == nil {
				_, err = io.WriteString(conn, "right behind the handshake")
			}
			if err != nil || security.Private(conn) != c.private {
				t.Errorf("%d: the client has a %T, %v", i, conn, err)
			}
		})
		conn, caller, err := c.to.GRPC().ServerHandshake(far)
		must.OK(t, err)
		got, _ := io.ReadAll(conn)
		client.Wait()
		says(t, string(got), "right behind the handshake")
		says(t, caller.(interface{ Who() string }).Who(), "worker/peer")
	}
	cfg := security.DefaultConfig()
	cfg.UnencryptedNetworks = []string{"10.0.0.5"}
	says(t, cfg.Validate(), `security.unencrypted_networks: "10.0.0.5": want a network such as`)
}

// What WriteMore holds back, and what WriteNow could not send to a full socket, arrives with the next Write, in order.
func TestWithoutWaiting(t *testing.T) {
	through := securitytest.New(t).Transport(security.Master, "m")
	near, far := sockets(t)
	var client net.Conn
	var wg sync.WaitGroup
	wg.Go(func() { client, _, _ = through.GRPC().ClientHandshake(t.Context(), "", near) })
	server, _, err := through.Accept(far)
	wg.Wait()
	must.OK(t, err)
	on := func(c net.Conn, use func(*security.TLSConn, uintptr)) {
		raw, err := security.Socket(c).(syscall.Conn).SyscallConn()
		must.OK(t, err)
		must.OK(t, raw.Control(func(fd uintptr) { use(c.(*security.TLSConn), fd) }))
	}
	on(server, func(c *security.TLSConn, fd uintptr) {
		if n, err := c.ReadNow(fd, make([]byte, 1)); !errors.Is(err, syscall.EAGAIN) {
			t.Errorf("before anything was sent: %d, %v", n, err)
		}
	})
	_, err = client.(*security.TLSConn).WriteMore(net.Buffers{[]byte("held")})
	must.OK(t, err)
	on(server, func(c *security.TLSConn, fd uintptr) {
		if n, err := c.ReadNow(fd, make([]byte, 1)); !errors.Is(err, syscall.EAGAIN) {
			t.Errorf("before the write that follows WriteMore: %d, %v", n, err)
		}
	})
	want, rest := []byte("held"), []byte(nil)
	for i, sent := 0, true; sent; i++ {
		p := bytes.Repeat([]byte{byte(i)}, 10_000)
		want = append(want, p...)
		on(client, func(c *security.TLSConn, fd uintptr) { rest, sent = c.WriteNow(fd, p) })
	}
	wg.Go(func() {
		defer client.Close()
		if _, err := client.Write(rest); err != nil {
			t.Error(err)
		}
	})
	got, err := io.ReadAll(server)
	wg.Wait()
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("%d of %d bytes, %v", len(got), len(want), err)
	}
}
