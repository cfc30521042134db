package consensus

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"millrace/internal/fairshare"
	"millrace/internal/protocol"
	"millrace/internal/security"
)

// maxRaftConnections is the limit that the peers share.
const maxRaftConnections = 1024

// streamLayer is Raft's transport over a listener that is given. It knows its
// connections, since the library leaves open those that others made to us.
type streamLayer struct {
	net.Listener
	advertise net.Addr
	security  security.Transport
	dial      func(ctx context.Context, network, address string) (net.Conn, error)
	// generation is that of the group. Connections of another one are refused.
	generation atomic.Uint64

	mu               sync.Mutex
	conns            map[*streamConn]struct{}
	closed, refusing bool // for good, and for a while
}

var _ raft.StreamLayer = (*streamLayer)(nil)

func newStreamLayer(l net.Listener, advertise net.Addr, s security.Transport) *streamLayer {
	return &streamLayer{
		Listener: fairshare.Listener(l, maxRaftConnections), advertise: advertise,
		security: s, dial: s.Dial, conns: make(map[*streamConn]struct{}),
	}
}

// streamConn is one connection that a streamLayer knows.
type streamConn struct {
	net.Conn
	layer     *streamLayer
	accepted  bool
	awaited   []byte // the greeting, if the other side has yet to send it
	receiving bool   // a request has begun to arrive, and is not answered yet
}

// A connection begins with greetingMark, the protocol number (u16) and the generation (u64). No message
// of Raft begins so, nor do the connections of protocol.Unnumbered.
const greetingMark = 'P'

func (s *streamLayer) greeting() []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint16([]byte{greetingMark}, protocol.Number), s.generation.Load())
}

// Read reads what follows the greeting. A connection may be idle between requests, but not within one: the
// library's main loop reads a snapshot, and takes part in no election meanwhile.
func (c *streamConn) Read(p []byte) (int, error) {
	if c.awaited != nil {
		if err := c.readGreeting(); err != nil {
			return 0, err
		}
		c.awaited = nil
	}
	if c.receiving {
		_ = c.SetReadDeadline(time.Now().Add(raftTimeout)) // if the connection is closed, Read says so
	}
	n, err := c.Conn.Read(p)
	if c.receiving && err != nil {
		_ = c.Close() // or the library would wait once more, to discard the rest
	}
	c.receiving = c.accepted
	return n, err
}

// Write sends a request or an answer.
func (c *streamConn) Write(p []byte) (int, error) {
	if c.receiving {
		c.receiving = false
		_ = c.SetReadDeadline(time.Time{}) // if the connection is closed, Write says so
	}
	return c.Conn.Write(p)
}

func (c *streamConn) readGreeting() error {
	got := make([]byte, len(c.awaited))
	if _, err := io.ReadFull(c.Conn, got); err != nil {
		return err
	}
	caller := protocol.Peer{Number: protocol.Unnumbered}
	if got[0] == greetingMark {
		caller.Number = int(binary.BigEndian.Uint16(got[1:]))
	}
	if err := protocol.Check(caller, protocol.Own()); err != nil {
		return fmt.Errorf("the master at %v is refused: %w", c.RemoteAddr(), err)
	}
	if !bytes.Equal(got, c.awaited) {
		return fmt.Errorf("the master at %v is not of this group, which was restored or recovered: stop it, and empty its data directory", c.RemoteAddr())
	}
	return nil
}

// Close closes the connection.
func (c *streamConn) Close() error {
	c.layer.mu.Lock()
	delete(c.layer.conns, c)
	c.layer.mu.Unlock()
	return c.Conn.Close()
}

// Accept takes a connection of another master.
func (s *streamLayer) Accept() (net.Conn, error) {
	c, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return s.enter(s.security.Only(security.Master, "Raft", c), s.greeting())
}

// Dial connects to another master.
func (s *streamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c, err := s.dial(ctx, "tcp", string(address))
	if err != nil {
		return nil, err
	}
	if _, err := c.Write(s.greeting()); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return s.enter(c, nil)
}

func (s *streamLayer) enter(c net.Conn, awaited []byte) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.refusing {
		return nil, errors.Join(net.ErrClosed, c.Close())
	}
	sc := &streamConn{Conn: c, layer: s, accepted: awaited != nil, awaited: awaited}
	s.conns[sc] = struct{}{}
	return sc, nil
}

// disconnect closes all connections and admits none any more.
func (s *streamLayer) disconnect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.closeConns()
}

// refuse is disconnect until it is called with false.
func (s *streamLayer) refuse(on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refusing = on; on {
		s.closeConns()
	}
}

// closeConns needs the lock.
func (s *streamLayer) closeConns() {
	for c := range s.conns {
		_ = c.Conn.Close() // it is given up; there is nothing to do about an error
	}
	clear(s.conns)
}

// Addr returns the address that the other masters are told.
func (s *streamLayer) Addr() net.Addr { return s.advertise }

// namedAddr is an address that may hold a host's name.
type namedAddr string

// Network returns "tcp".
func (a namedAddr) Network() string { return "tcp" }

// String returns host:port.
func (a namedAddr) String() string { return string(a) }
