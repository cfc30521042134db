// Package relay makes an S3 server on this host look distant, for benchmarks.
package relay

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/wait"
)

// What "far" means.
const (
	Latency = 30 * time.Millisecond
	Rate    = 20 << 20 // bytes a second, for each connection and direction
)

const (
	// burst is the most bytes that the relay forwards at once.
	burst = 256 << 10
	// catchUp is how much of a delay the relay makes up for within one request or answer,
	// so that late timers on a busy machine do not lower the rate.
	catchUp = 25 * time.Millisecond
)

// Relay makes a nearby HTTP/1.1 server look distant. It splices TCP and changes no byte,
// so signatures over the Host header stay valid.
//
// Clients do not pipeline, so the first bytes from the server after any from the client
// begin an answer. "100 Continue" is one too, and costs a round trip as it does in a real
// network. Opening a connection costs nothing.
type Relay struct {
	server  string // host:port
	latency time.Duration
	rate    int64 // bytes a second, for each connection and direction

	listener net.Listener
	cancel   context.CancelFunc
	running  sync.WaitGroup

	mu      sync.Mutex
	traffic Traffic
}

// Traffic is what went through a relay.
type Traffic struct {
	Gets        int64 `json:"gets"` // of objects
	Lists       int64 `json:"lists"`
	Others      int64 `json:"other_requests"`
	Fetched     int64 `json:"fetched_bytes"` // to clients, with headers
	Sent        int64 `json:"sent_bytes"`    // by clients, with headers
	Connections int64 `json:"new_connections"`
}

// Far starts a relay with Latency and Rate on loopback, in front of the server at a URL. It outlives
// ctx, until Stop: a mount that is ending may still need its bucket.
func Far(ctx context.Context, url string) (*Relay, error) {
	return start(ctx, strings.TrimPrefix(url, "http://"), Latency, Rate)
}

func start(ctx context.Context, server string, latency time.Duration, rate int64) (*Relay, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	r := &Relay{server: server, latency: latency, rate: rate, listener: l, cancel: cancel}
	r.running.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			r.running.Go(func() { r.serve(ctx, client) })
		}
	})
	return r, nil
}

// URL is the endpoint that clients use.
func (r *Relay) URL() string { return "http://" + r.listener.Addr().String() }

// Stop closes all connections and waits for their goroutines.
func (r *Relay) Stop() error {
	err := r.listener.Close()
	r.cancel()
	r.running.Wait()
	return err
}

// Take returns the traffic since the last call.
func (r *Relay) Take() (t Traffic) {
	r.count(func(now *Traffic) { t, *now = *now, Traffic{} })
	return t
}

func (r *Relay) count(change func(*Traffic)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.traffic)
}

// serve relays one connection until either end closes it.
func (r *Relay) serve(ctx context.Context, client net.Conn) {
	defer client.Close()
	server, err := new(net.Dialer).DialContext(ctx, "tcp", r.server)
	if err != nil {
		return
	}
	defer server.Close()
	r.count(func(t *Traffic) { t.Connections++ })
	ctx, cancel := context.WithCancel(ctx)
	var asked atomic.Bool // the client spoke last
	r.running.Go(func() {
		defer cancel()
		r.forward(ctx, server, client, 0, func(head []byte, n int64) bool {
			first := !asked.Swap(true)
			r.count(func(t *Traffic) {
				t.Sent += n
				if first {
					t.addRequest(head)
				}
			})
			return first
		})
	})
	r.running.Go(func() {
		defer cancel()
		r.forward(ctx, client, server, r.latency, func(_ []byte, n int64) bool {
			r.count(func(t *Traffic) { t.Fetched += n })
			return asked.Swap(false)
		})
	})
	<-ctx.Done()
}

// forward copies one direction until it fails. Each burst is held back until its last byte
// would have arrived. see is shown each burst's first bytes and length, and reports whether
// it begins a message; such a burst is delayed by latency too.
func (r *Relay) forward(ctx context.Context, to, from net.Conn, latency time.Duration, see func(head []byte, n int64) bool) {
	buf := make([]byte, 512)
	var due time.Time
	for {
		head, n, err := peek(from, buf)
		if err != nil {
			return
		}
		n = min(n, burst)
		if now := time.Now(); see(head, n) {
			due = now.Add(latency)
		} else if now.Sub(due) > catchUp {
			due = now.Add(-catchUp)
		}
		due = due.Add(time.Duration(n * int64(time.Second) / r.rate))
		// A shorter sleep would take a millisecond anyway.
		if d := time.Until(due); d >= time.Millisecond && wait.For(ctx, d) != nil {
			return
		}
		if _, err := io.CopyN(to, from, n); err != nil { // by splice(2)
			return
		}
	}
}

// peek waits for bytes and returns the first of them, in buf, and how many there are. It
// consumes none.
func peek(c net.Conn, buf []byte) (head []byte, n int64, err error) {
	raw, err := c.(*net.TCPConn).SyscallConn() //nolint:forcetypeassert // the relay has no others
	if err != nil {
		return nil, 0, err
	}
	var got, queued int
	closed := raw.Read(func(fd uintptr) bool {
		if got, _, err = unix.Recvfrom(int(fd), buf, unix.MSG_PEEK); err == nil {
			queued, err = unix.IoctlGetInt(int(fd), unix.SIOCINQ)
		}
		return !errors.Is(err, unix.EAGAIN)
	})
	if err := errors.Join(closed, err); err != nil {
		return nil, 0, err
	}
	if got == 0 {
		return nil, 0, io.EOF
	}
	return buf[:got], int64(max(got, queued)), nil
}

// addRequest counts the path-style S3 request that begins with head. A body that follows
// "100 Continue" is not counted.
func (t *Traffic) addRequest(head []byte) {
	method, rest, _ := bytes.Cut(head, []byte(" /"))
	switch string(method) {
	case "GET":
		if end := bytes.IndexAny(rest, "? "); end >= 0 {
			rest = rest[:end]
		}
		if _, key, _ := bytes.Cut(rest, []byte("/")); len(key) > 0 {
			t.Gets++
		} else {
			t.Lists++
		}
	case "HEAD", "PUT", "POST", "DELETE":
		t.Others++
	}
}
