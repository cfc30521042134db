// Package relay puts a network link in front of a server on this host: a distant one for
// benchmarks, or one that fails for tests. It splices TCP and changes no byte, so signatures over
// the Host header stay valid.
//
// It expects a protocol in which the two sides take turns, as in HTTP/1.1 without pipelining: the
// first bytes from the server after any from the client begin an answer. "100 Continue" is one too,
// and costs a round trip as it does in a real network. Opening a connection costs nothing.
//
// Invariant: a connection delivers a prefix of what was sent. If it has lost bytes, it ends.
package relay

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"time"

	"millrace/internal/wait"
)

// What "far" means.
const (
	Latency = 30 * time.Millisecond
	Rate    = 20 << 20 // bytes a second, for each connection and direction
)

// maxConns bounds the connections of a relay. More wait to be accepted, which a client cannot
// tell from a server that does not answer. A cluster has fewer: each process keeps 128 for each
// under-store mount, and one that is cut off holds them until the kernel gives up.
const maxConns = 8192

// Fault is how a link fails.
type Fault int

const (
	// None carries everything.
	None Fault = iota
	// Hold keeps everything back until the link changes.
	Hold
	// Cut ends every connection, also new ones.
	Cut
	// BlackHole drops everything. Connections that lost bytes end when the link changes.
	BlackHole
)

// Link is what a relay does to the bytes that it carries. The zero value just passes them on.
type Link struct {
	Latency   time.Duration // before each answer
	Rate      int64         // bytes a second, for each connection and direction; 0: unlimited
	Bandwidth int64         // bytes a second that all answers share evenly; 0: unlimited
	Fault     Fault
	// Watch selects the requests for Traffic.Watched, by a part of their first line.
	Watch string
}

// Relay carries connections to one server. It is safe for concurrent use.
type Relay struct {
	server   string // host:port
	listener net.Listener
	cancel   context.CancelFunc
	running  sync.WaitGroup

	mu      sync.Mutex
	link    Link
	changed chan struct{} // closed by the next Set
	conns   map[*conn]struct{}
	shared  pacer // of Link.Bandwidth
	traffic Traffic
}

// Start starts a relay at a free port of host, in front of the server at a URL. It outlives
// ctx, until Stop: a mount that is ending may still need its bucket.
func Start(ctx context.Context, host, url string, link Link) (*Relay, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", host+":0")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	r := &Relay{
		server: strings.TrimPrefix(url, "http://"), listener: l, cancel: cancel,
		link: link, changed: make(chan struct{}), conns: map[*conn]struct{}{},
	}
	r.running.Go(func() { r.accept(ctx) })
	return r, nil
}

// URL is the endpoint that clients use.
func (r *Relay) URL() string { return "http://" + r.listener.Addr().String() }

// Set changes the link, also for the connections that are open.
func (r *Relay) Set(link Link) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.link = link
	close(r.changed)
	r.changed = make(chan struct{})
	for c := range r.conns {
		if link.Fault == Cut || c.lossy {
			c.end()
		}
	}
}

// Stop closes all connections and waits for their goroutines.
func (r *Relay) Stop() error {
	err := r.listener.Close()
	r.cancel()
	r.running.Wait()
	return err
}

func (r *Relay) accept(ctx context.Context) {
	slots := make(chan struct{}, maxConns)
	for {
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		client, err := r.listener.Accept()
		if err != nil {
			<-slots
			// Any other error, such as too many open files, passes.
			if errors.Is(err, net.ErrClosed) || wait.For(ctx, 10*time.Millisecond) != nil {
				return
			}
			continue
		}
		r.running.Go(func() {
			defer func() { <-slots }()
			r.serve(ctx, client)
		})
	}
}
