package local

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// idleTimeout is how long a connection may go without a request if its user has many.
	idleTimeout = 20 * time.Second
	// closeGrace is how long a connection is still served after its close was announced.
	closeGrace = 5 * time.Second
	// idleShare is the part of Config.Connections that each user may leave idle for any time.
	idleShare = 8
)

// KeepIdle stops the server from closing idle connections. It is for a process that uses
// IdleSince to decide when to exit: there, an open connection means that a program still needs
// the gateway.
func (s *Server) KeepIdle() { s.keepsIdle.Store(true) }

// await waits for the first byte of a request, and fails if the connection is to be closed.
//
// A client polls a pooled connection before it sends a change, which it must not repeat.
// To close between its poll and its send would fail that change. So the close is announced
// first, by sending the first byte of the next answer early: from then on a poll tells
// the client to take another connection, and a request that is already on its way is answered.
func (c *conn) await() error {
	for wait := idleTimeout; ; {
		if err := c.nc.SetReadDeadline(time.Now().Add(wait)); err != nil {
			return err
		}
		if _, err := c.in.Peek(1); !isTimeout(err) || c.announced {
			return err
		}
		if c.closable() {
			if err := c.writeBytes(net.Buffers{{0}}); err != nil {
				return err
			}
			c.announced, wait = true, closeGrace
		}
	}
}

// closable reports whether the idle connection can be closed without loss, and should be.
func (c *conn) closable() bool {
	s := c.s
	return c.draft == nil && !s.keepsIdle.Load() && s.slots.Held(c.user) > s.cfg.Connections/idleShare && !hasUnread(c.nc)
}

// hasUnread reports whether the client has yet to read some of an answer.
func hasUnread(nc net.Conn) bool {
	socket, ok := nc.(*net.UnixConn)
	if !ok {
		return false // it has no buffer
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return true
	}
	var queued int
	var failed error
	err = raw.Control(func(fd uintptr) { queued, failed = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) })
	return err != nil || failed != nil || queued != 0
}

// padAnnounced makes the first byte of the answer, the lowest of the JSON's length, the zero
// that await has sent.
func (c *conn) padAnnounced() {
	for byte(len(c.a.json)-frameHeader) != 0 {
		c.a.json = append(c.a.json, ' ')
	}
}
