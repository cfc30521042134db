package security

import (
	"cmp"
	"crypto/tls"
	"net"
)

// TLSConn is a connection by TLS, as Dial and Accept return it. Unlike a tls.Conn, it moves many
// records by one system call, and can be used without waiting.
type TLSConn struct {
	*tls.Conn

	below       *recordConn
	unencrypted bool // see Bulk
}

// newTLSConn takes a tls.Client or tls.Server over a recordConn, after its handshake.
func newTLSConn(conn *tls.Conn, below *recordConn) *TLSConn {
	unencrypted := conn.ConnectionState().NegotiatedProtocol == unencryptedBulk
	below.readAhead = !unencrypted
	return &TLSConn{conn, below, unencrypted}
}

// Close sends no close_notify, which would wait for a peer that receives nothing. All our
// protocols notice by themselves when they are cut.
func (c *TLSConn) Close() error { return c.below.Close() }

// Write implements net.Conn.
func (c *TLSConn) Write(p []byte) (int, error) {
	n, err := c.WriteBuffers(net.Buffers{p})
	return int(n), err
}

// WriteBuffers is Write for several pieces, whose records leave together.
func (c *TLSConn) WriteBuffers(pieces net.Buffers) (int64, error) { return c.write(pieces, false) }

// WriteMore is WriteBuffers whose last records wait for the next write, as with MSG_MORE.
func (c *TLSConn) WriteMore(pieces net.Buffers) (int64, error) { return c.write(pieces, true) }

func (c *TLSConn) write(pieces net.Buffers, more bool) (n int64, err error) {
	c.below.gather()
	for i := 0; i < len(pieces) && err == nil; i++ {
		_, err = c.Conn.Write(pieces[i])
		n += int64(len(pieces[i]))
	}
	if err = cmp.Or(c.below.flush(more), err); err != nil {
		return 0, err
	}
	return n, nil
}

// WriteNow is Write without waiting, for the callback of syscall.RawConn.Control on the Socket. It returns
// the part of p that it has not taken, and whether all is sent. Otherwise a Write of that part,
// even an empty one, must follow.
func (c *TLSConn) WriteNow(fd uintptr, p []byte) (rest []byte, sent bool) {
	if len(p) > recordPayload {
		return p, false
	}
	c.below.gather()
	_, err := c.Conn.Write(p) // an error stays
	return nil, c.below.flushNow(int(fd)) && err == nil
}

// ReadNow is Read for a callback of the Socket's syscall.RawConn: in place of waiting it fails
// with EAGAIN. It then holds less than MaxRecord bytes that it has not returned.
func (c *TLSConn) ReadNow(fd uintptr, p []byte) (int, error) {
	c.below.fd, c.below.direct = int(fd), true
	n, err := c.Read(p) // crypto/tls goes on after an error that is Temporary
	c.below.direct = false
	if n > 0 {
		return n, nil // an error stays
	}
	return 0, err
}

// Socket returns the kernel's connection of one that Dial or Accept returned.
func Socket(c net.Conn) net.Conn {
	if t, ok := c.(*TLSConn); ok {
		return t.below.Conn
	}
	return c
}

// Private reports whether nobody between the two ends can read what is written to c, which Dial or
// Accept returned: it is TLS, or a Unix socket. That does not hold for what is written to Bulk(c).
func Private(c net.Conn) bool {
	switch c.(type) {
	case *TLSConn, *net.UnixConn:
		return true
	default:
		return false
	}
}
