package origin

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/internal/breaker"
	"millrace/internal/errs"
)

// maxPeers bounds the peers to which there is a connection.
const maxPeers = 256

var errClosed = errs.E(errs.Unavailable, "", "", errors.New("the worker is stopping"))

// connections holds one connection and one circuit breaker for each peer.
type connections struct {
	config blockio.ClientConfig

	mu     sync.Mutex
	closed bool
	known  *simplelru.LRU[block.WorkerID, *peer]
}

func newConnections(config blockio.ClientConfig) *connections {
	known, _ := simplelru.NewLRU[block.WorkerID, *peer](maxPeers, nil) // fails only for a size below one
	return &connections{config: config, known: known}
}

// peer is another worker at one address.
type peer struct {
	address  string
	turn     chan struct{} // held while dialing
	breaker  breaker.Breaker
	probing  chan struct{}             // held during a probe
	answered atomic.Pointer[time.Time] // when it last did
	conn     *blockio.Conn             // nil before the first dial; guarded by the lock of connections
}

// connect returns the shared connection to a peer.
func (c *connections) connect(ctx context.Context, to *api.Holder) (*blockio.Conn, error) {
	x, err := c.peer(to)
	if err != nil {
		return nil, err
	}
	select {
	case x.turn <- struct{}{}:
		defer func() { <-x.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	c.mu.Lock()
	conn := x.conn
	c.mu.Unlock()
	if conn != nil {
		select {
		case <-conn.Done():
			_ = conn.Close() // it is over
		default:
			return conn, nil
		}
	}
	conn, err = blockio.Dial(ctx, "tcp", x.address, c.config)
	if errs.KindOf(err) == errs.Permission { // it says nothing about the file, or its reader
		return nil, errs.E(errs.Unavailable, "", "", err)
	}
	if err != nil {
		return nil, err
	}
	if id := conn.Hello().WorkerID; string(id) != to.GetId() {
		_ = conn.Close() // the wrong ID is the error
		return nil, errs.E(errs.Unavailable, "connect to", x.address, errors.New("another worker answers"))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if now, _ := c.known.Peek(block.WorkerID(to.GetId())); now != x {
		_ = conn.Close() // it has no other user
		return nil, errs.E(errs.Unavailable, "connect to", x.address, errClosed)
	}
	x.conn = conn
	return conn, nil
}

// peer returns a peer, unless its circuit breaker is open. To make space for a new one it
// forgets the least recently used.
func (c *connections) peer(w *api.Holder) (*peer, error) {
	id := block.WorkerID(w.GetId())
	var left *blockio.Conn
	defer func() {
		if left != nil {
			_ = left.Close() // it waits for its goroutines
		}
	}()
	c.mu.Lock()
	defer c.mu.Unlock()
	x, _ := c.known.Peek(id)
	switch {
	case c.closed:
		return nil, errClosed
	case x != nil && x.address == w.GetAddresses().GetData():
		if !x.breaker.Allow() {
			return nil, errBreakerOpen
		}
		c.known.Get(id) // marks it as used
		return x, nil
	case x != nil:
		left = x.conn
	case c.known.Len() == maxPeers:
		_, oldest, _ := c.known.RemoveOldest()
		left = oldest.conn
	}
	x = &peer{address: w.GetAddresses().GetData(), turn: make(chan struct{}, 1), probing: make(chan struct{}, 1)}
	c.known.Add(id, x)
	return x, nil
}

var errBreakerOpen = errs.E(errs.Unavailable, "", "", errors.New("the worker failed a moment ago"))

// record tells a peer's circuit breaker how a request ended. Any answer counts as a success.
func (c *connections) record(w *api.Holder, err error) {
	x := c.lookup(block.WorkerID(w.GetId()))
	switch kind := errs.KindOf(err); {
	case x == nil, errors.Is(err, errBreakerOpen), kind == errs.Unsupported: // nothing was sent
	case kind == errs.Unavailable, kind == errs.Timeout, kind == errs.Canceled:
		x.breaker.Failed()
	default:
		x.breaker.Answered()
		x.answered.Store(new(time.Now()))
	}
}

// close closes all connections, which ends their reads.
func (c *connections) close() {
	c.mu.Lock()
	c.closed = true
	all := c.known.Values()
	c.known.Purge()
	c.mu.Unlock()
	for _, x := range all {
		if x.conn != nil {
			_ = x.conn.Close() // it waits for its goroutines
		}
	}
}

// lookup returns a known peer, or nil.
func (c *connections) lookup(id block.WorkerID) *peer {
	c.mu.Lock()
	defer c.mu.Unlock()
	x, _ := c.known.Peek(id)
	return x
}

// connected returns a peer that has an open connection and has not failed lately, or nil.
func (c *connections) connected(id block.WorkerID) *api.Holder {
	c.mu.Lock()
	defer c.mu.Unlock()
	x, _ := c.known.Peek(id)
	if x == nil || x.conn == nil || x.breaker.IsOpen() {
		return nil
	}
	select {
	case <-x.conn.Done():
		return nil
	default:
		return &api.Holder{Id: string(id), Addresses: &api.WorkerAddresses{Data: x.address}}
	}
}
