package httpd

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/access"
	"millrace/internal/security"
)

// writeStep is how much is written at once. A client that reads this much within the timeout does
// not count as stalled.
const writeStep = 256 << 10

// listener accepts connections that can send from shared descriptors, and that time out when the
// client stops reading.
type listener struct {
	net.Listener
	stall   time.Duration
	through security.Transport
}

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return &plainConn{Conn: c, deadline: stallDeadline{stall: l.stall}}, nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	plain := &conn{TCPConn: tcp, raw: raw, deadline: stallDeadline{stall: l.stall}}
	plain.user = sync.OnceValue(func() access.LocalUser { return l.through.UserOf(tcp) })
	if !l.through.On() {
		return plain, nil
	}
	either, err := l.through.Listener(accepted{l.Listener, tcp}).Accept()
	return &eitherConn{Conn: either, plain: plain}, err
}

// accepted gives a Transport a connection whose socket the gateway keeps, too.
type accepted struct {
	net.Listener
	c net.Conn
}

// Accept implements net.Listener.
func (a accepted) Accept() (net.Conn, error) { return a.c, nil }

// eitherConn is a connection while security is on. Its first byte says whether it is TLS.
// If not, it sends as a conn does.
type eitherConn struct {
	net.Conn
	plain *conn
}

// Write implements net.Conn.
func (c *eitherConn) Write(b []byte) (int, error) {
	if security.CallerOf(c.Conn).TLS {
		return c.plain.deadline.write(c.Conn, b)
	}
	return c.plain.Write(b)
}

// ReadFrom implements io.ReaderFrom.
func (c *eitherConn) ReadFrom(r io.Reader) (int64, error) {
	if security.CallerOf(c.Conn).TLS {
		return io.Copy(struct{ io.Writer }{c}, r)
	}
	return c.plain.ReadFrom(r)
}

// CloseWrite lets net/http get a refusal to a client that is still sending its body.
func (c *eitherConn) CloseWrite() error { return c.plain.CloseWrite() }

// PeerOf returns the peer of a request's connection.
func PeerOf(ctx context.Context) security.Caller {
	switch c := ctx.Value(connKey{}).(type) {
	case *eitherConn:
		return security.CallerOf(c.Conn)
	case net.Conn:
		return security.CallerOf(c)
	default:
		return security.Caller{}
	}
}

// UserOf is security.Transport.UserOf for a request's connection.
func UserOf(ctx context.Context) access.LocalUser {
	if c := socketOf(ctx); c != nil {
		return c.user()
	}
	return access.LocalUser{}
}

// socketOf returns the TCP connection of a request; nil if it has none.
func socketOf(ctx context.Context) *conn {
	switch c := ctx.Value(connKey{}).(type) {
	case *eitherConn:
		return c.plain
	case *conn:
		return c
	default:
		return nil
	}
}

// stallDeadline is a write deadline that moves while there is progress.
type stallDeadline struct {
	stall time.Duration
	set   time.Time
}

// extend renews the deadline. Setting a deadline costs more than reading the clock, so most calls
// leave it as it is.
func (d *stallDeadline) extend(c net.Conn) error {
	now := time.Now()
	if now.Sub(d.set) < d.stall/8 {
		return nil
	}
	d.set = now
	return c.SetWriteDeadline(now.Add(d.stall))
}

// write writes b step by step.
func (d *stallDeadline) write(c net.Conn, b []byte) (n int, err error) {
	for {
		if err := d.extend(c); err != nil {
			return n, err
		}
		k, err := c.Write(b[n:min(len(b), n+writeStep)])
		n += k
		if err != nil || n == len(b) {
			return n, err
		}
	}
}

// plainConn is any connection that is not TCP.
type plainConn struct {
	net.Conn
	deadline stallDeadline
}

// Write implements net.Conn.
func (c *plainConn) Write(b []byte) (int, error) { return c.deadline.write(c.Conn, b) }

// conn is a TCP connection. net/http writes the bodies of answers by ReadFrom.
type conn struct {
	*net.TCPConn
	raw      syscall.RawConn
	deadline stallDeadline
	// more says that lent bytes follow what is written, so that the kernel waits for them
	// before it sends a packet that is not full.
	more bool
	user func() access.LocalUser // asks the kernel once
}

// connKey is the context key of a request's connection.
type connKey struct{}

// Write implements net.Conn.
func (c *conn) Write(b []byte) (n int, err error) {
	if !c.more {
		return c.deadline.write(c.TCPConn, b)
	}
	for n < len(b) {
		if err := c.deadline.extend(c.TCPConn); err != nil {
			return n, err
		}
		var sent int
		var failure error
		err := c.raw.Write(func(fd uintptr) bool {
			for {
				sent, failure = unix.SendmsgN(int(fd), b[n:], nil, nil, unix.MSG_MORE|unix.MSG_NOSIGNAL)
				if !errors.Is(failure, unix.EINTR) {
					return !errors.Is(failure, unix.EAGAIN)
				}
			}
		})
		if err = cmp.Or(err, failure); err != nil {
			return n, err
		}
		n += sent
	}
	return n, nil
}

// ReadFrom implements io.ReaderFrom. Lent bytes are sent from their file.
func (c *conn) ReadFrom(r io.Reader) (n int64, err error) {
	l, ok := r.(*lent)
	if !ok {
		return io.Copy(struct{ io.Writer }{c}, r)
	}
	for l.left > 0 {
		if err := c.deadline.extend(c.TCPConn); err != nil {
			return n, err
		}
		sent, err := l.send(c.raw)
		n += int64(sent)
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// lent is a range of a shared file. The file's position is never used, since other readers share
// it.
type lent struct {
	fd     int
	off    int64
	left   int64
	failed bool // the file or sendfile has failed: the rest must be read another way
}

// send sends what the socket takes, at least a byte.
func (l *lent) send(to syscall.RawConn) (n int, err error) {
	var failure error
	err = to.Write(func(fd uintptr) bool {
		for {
			n, failure = unix.Sendfile(int(fd), l.fd, &l.off, int(l.left))
			if !errors.Is(failure, unix.EINTR) {
				return !errors.Is(failure, unix.EAGAIN)
			}
		}
	})
	if err != nil {
		return 0, err // the connection is closed, or has timed out
	}
	if failure == nil && n == 0 {
		failure = io.ErrUnexpectedEOF
	}
	if failure != nil {
		l.failed = true // if it was the socket, the next write says so as well
		return 0, failure
	}
	l.left -= int64(n)
	return n, nil
}

// Read implements io.Reader. net/http uses it for the first bytes of a body, and for all of it on
// connections without sendfile.
func (l *lent) Read(p []byte) (int, error) {
	if l.left == 0 {
		return 0, io.EOF
	}
	n, err := unix.Pread(l.fd, p[:min(int64(len(p)), l.left)], l.off)
	switch {
	case errors.Is(err, unix.EINTR):
		return 0, nil
	case err == nil && n == 0:
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		l.failed = true
		return 0, err
	}
	l.off += int64(n)
	l.left -= int64(n)
	return n, nil
}
