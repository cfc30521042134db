package blockio

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"net"
	"sync"
	"testing"

	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
)

// tap forwards one connection to a server, in pieces that end within records and their headers.
// When the connection is over, seen returns all that has passed.
func tap(t *testing.T, server string) (address string, seen func() []byte) {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must.OK(t, err)
	back, err := new(net.Dialer).DialContext(t.Context(), "tcp", server)
	must.OK(t, err)
	var up, down bytes.Buffer
	var wg sync.WaitGroup
	forward := func(to, from net.Conn, kept *bytes.Buffer) {
		defer to.Close()
		for size, err := int64(1), error(nil); err == nil; size = size*3%4099 + 1 {
			_, err = io.CopyN(to, io.TeeReader(from, kept), size)
		}
	}
	wg.Go(func() {
		defer l.Close()
		if front, err := l.Accept(); err == nil {
			wg.Go(func() { forward(back, front, &up) })
			forward(front, back, &down)
		}
	})
	return l.Addr().String(), func() []byte { wg.Wait(); return append(up.Bytes(), down.Bytes()...) }
}

// Requests and tokens are always encrypted, and file data is, except for callers in the worker's list.
func TestWhatTheNetworkSees(t *testing.T) {
	a := securitytest.New(t)
	read, written := bytes.Repeat([]byte("read data "), 70_000), bytes.Repeat([]byte("written data "), 30_000)
	for network, plain := range map[string]bool{"": false, "10.0.0.0/8": false, "127.0.0.0/8": true} {
		own, server := a.Config(security.Worker, "w1"), DefaultServerConfig()
		if network != "" {
			own.UnencryptedNetworks = []string{network}
		}
		server.Security = securitytest.Open(t, own, security.Worker)
		s := startServer(t, "tcp", server, digester{&testHandler{files: map[string]*testFile{"secret path": {data: read, disk: onDisk(t, read)}}}})

		cfg := DefaultClientConfig()
		cfg.Security, cfg.Token = a.Transport(security.Client, ""), []byte("secret token")
		if _, err := Dial(t.Context(), "tcp", s.addr, cfg); !errors.Is(err, errs.Permission) {
			t.Errorf("%q: without a certificate: %v", network, err)
		}
		address, seen := tap(t, s.addr)
		cfg.Security = a.Transport(security.Client, "ann")
		c, err := Dial(t.Context(), "tcp", address, cfg)
		must.OK(t, err)
		h, got := mustOpen(t, c, "secret path", len(read)), make([]byte, len(read))
		for range 2 {
			if _, err := c.ReadAt(t.Context(), h, got, 0, ReadOptions{}); err != nil || !bytes.Equal(got, read) {
				t.Errorf("%q: read: %v", network, err)
			}
			if sum, err := c.Write(t.Context(), []byte("secret head"), written, got); err != nil || !bytes.Equal(sum, digest(written)) {
				t.Errorf("%q: write: %v", network, err)
			}
		}
		must.OK(t, c.Close())
		wire := seen()
		for text, want := range map[string]bool{"read data": plain, "written data": plain, "secret": false} {
			if bytes.Contains(wire, []byte(text)) != want {
				t.Errorf("%q: the network sees %q: %v", network, text, !want)
			}
		}
	}
}

// digester answers a write with the digest of its data.
type digester struct{ Handler }

func (digester) Write(_ context.Context, _ Guest, _, data []byte) ([]byte, error) {
	return digest(data), nil
}

func digest(b []byte) []byte { return new(sha256.Sum256(b))[:] }
