package security

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/access"
	"millrace/internal/errs"
)

const (
	// tlsHandshake is the first byte of a connection by TLS.
	tlsHandshake = 22
	// handshakeTimeout is how long a peer has to identify itself.
	handshakeTimeout = 10 * time.Second
)

// Caller is the peer of an accepted connection.
type Caller struct {
	// Identity is that of its certificate, if it has a valid one.
	Identity Identity
	Key      string // the Fingerprint of that certificate's key
	From     string // its address
	TLS      bool
	// User says what a caller without an identity may do, where security is not required.
	User access.LocalUser
	// For names the user for whom a gateway makes a call, as the gateway asserts.
	For string
	// Account is that user, if modes apply to it.
	Account *access.Account
	// Maker is who a caller on another host says it is. That only decides who owns what it makes.
	Maker *access.Account
	// Scope is its Config.Scope.
	Scope string
	// Refused is why it may do nothing, as errs.Permission: its certificate is invalid, or it
	// uses plaintext where that is not allowed.
	Refused error
}

// Who names the caller for the audit log; "" if nothing is known.
func (c Caller) Who() string {
	if c.Identity.Role == "" {
		return c.User.Name
	}
	return c.Identity.String()
}

func refusal(cause error) *errs.Error { return errs.E(errs.Permission, "", "", cause) }

// Admit returns nil if a caller has a certificate of the role, which may be AnyRole, or needs
// none. Among the users of this host, only administrators count as having a role.
func (t Transport) Admit(c Caller, role Role) error {
	switch {
	case c.Refused != nil:
		return c.Refused
	case c.Identity.Role != "":
		if err := c.Identity.is(role); err != nil {
			return refusal(err)
		}
	case t.Required():
		return refusal(errors.New("the caller has shown no certificate")).WithHint("`millrace certs issue` makes one")
	case c.User.Excluded:
		return c.User.Admit()
	case role != AnyRole:
		return c.User.Rights().Check(access.Admin, "/")
	}
	return nil
}

// Accept identifies the peer, and returns the connection to use: raw itself, unless the peer
// speaks TLS. While security is on it waits for the first bytes, up to raw's deadline. After an
// error the caller must close raw.
func (t Transport) Accept(raw net.Conn) (net.Conn, Caller, error) {
	conn, c, err := t.accept(raw, true)
	c.User = t.UserOf(raw)
	if _, tcp := raw.(*net.TCPConn); tcp && err == nil {
		t.NotePlain(c)
	}
	return conn, c, err
}

// accept is Accept. ours says that the peer is one of our programs, which connect again
// when they are cut, and speak TLS if they can.
func (t Transport) accept(raw net.Conn, ours bool) (net.Conn, Caller, error) {
	c := Caller{From: fmt.Sprint(raw.RemoteAddr())}
	tcp, ok := raw.(*net.TCPConn)
	if t.s == nil || !ok {
		return raw, c, nil
	}
	m := t.material()
	if m != nil {
		defer time.AfterFunc(handshakeTimeout, func() { _ = raw.Close() }).Stop()
		first, err := peek(tcp)
		if err != nil {
			return nil, c, err
		}
		if first == tlsHandshake {
			return t.handshake(tcp, m, c)
		}
	}
	if t.Required() || m != nil && t.s.cfg.Mode == Auto && t.UserOf(raw).Name == "" {
		c.Refused = refusal(errors.New("plain connections are refused, since security is required here")).
			WithHint("security.dir needs the cluster's " + AuthorityFile + ", and a certificate or a token")
	}
	if ours {
		t.s.conns.add(tcp, tracked{by: m, plainFrom: c.From, refused: c.Refused != nil})
	}
	return raw, c, nil
}

func (t Transport) handshake(tcp *net.TCPConn, m *material, c Caller) (net.Conn, Caller, error) {
	if m.certificate == nil {
		return nil, c, errors.New("this process has no certificate for TLS")
	}
	below := &recordConn{Conn: tcp, batches: &t.s.batches}
	conn := tls.Server(below, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		cfg := &tls.Config{
			MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{*m.certificate},
			ClientAuth: tls.RequestClientCert, SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
		}
		if t.s.leavesUnencrypted(hello) {
			cfg.NextProtos = []string{unencryptedBulk}
		}
		return cfg, nil
	}})
	if err := conn.Handshake(); err != nil { //nolint:noctx // the connection is closed after handshakeTimeout
		return nil, c, t.Refuse(c, "TLS handshake", tcp.LocalAddr().String(), err)
	}
	c.TLS = true
	chain := conn.ConnectionState().PeerCertificates
	if len(chain) > 0 {
		var err error
		if c.Identity, err = m.verify(chain, AnyRole); err != nil {
			c.Refused = refusal(err)
		} else {
			c.Key = Fingerprint(chain[0].RawSubjectPublicKeyInfo)
		}
	}
	t.s.conns.add(tcp, tracked{by: m, chain: chain, refused: c.Refused != nil})
	return newTLSConn(conn, below), c, nil
}

// peek returns the first byte that a peer sends, and leaves it in the socket.
func peek(c *net.TCPConn) (byte, error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, err
	}
	var b [1]byte
	var n int
	var failed error
	err = raw.Read(func(fd uintptr) bool {
		for failed = unix.EINTR; errors.Is(failed, unix.EINTR); {
			n, _, failed = unix.Recvfrom(int(fd), b[:], unix.MSG_PEEK)
		}
		return !errors.Is(failed, unix.EAGAIN)
	})
	if err == nil && n <= 0 {
		err = io.EOF // or reset: the peer closed without sending anything
	}
	return b[0], err
}

// lazyConn finds out who has connected at its first use, so that one slow peer holds up no
// listener. Deadlines and Close are those of the socket.
type lazyConn struct {
	net.Conn

	caller Caller
	open   func() (net.Conn, error)
}

func lazy(raw net.Conn, accept func() (net.Conn, Caller, error)) *lazyConn {
	c := &lazyConn{Conn: raw}
	c.open = sync.OnceValues(func() (conn net.Conn, err error) {
		conn, c.caller, err = accept()
		return conn, err
	})
	return c
}

func (c *lazyConn) Read(p []byte) (int, error) {
	conn, err := c.open()
	if err != nil {
		return 0, err
	}
	return conn.Read(p)
}

func (c *lazyConn) Write(p []byte) (int, error) {
	conn, err := c.open()
	if err != nil {
		return 0, err
	}
	return conn.Write(p)
}

// Only is Accept for a protocol that cannot refuse anybody. It returns at once. Whoever is
// not admitted in the role gets a line that says why, and reads fail with the same.
func (t Transport) Only(role Role, protocol string, raw net.Conn) net.Conn {
	return lazy(raw, func() (net.Conn, Caller, error) {
		conn, c, err := t.Accept(raw)
		if err != nil {
			return nil, c, err
		}
		if err := t.Admit(c, role); err != nil {
			_, _ = fmt.Fprintln(conn, "refused:", t.Refuse(c, protocol, "", err)) // a new socket has buffer space for it
			return nil, c, errs.Wrap(err, "refuse", c.From)
		}
		return conn, c, nil
	})
}

// Listener returns what an HTTP server accepts from instead of l. While security is off, its
// connections are those of l. The server must authorize each request, by CallerOf.
func (t Transport) Listener(l net.Listener) net.Listener { return listener{l, t} }

type listener struct {
	net.Listener

	t Transport
}

func (l listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil || !l.t.On() {
		return raw, err
	}
	return lazy(raw, func() (net.Conn, Caller, error) { return l.t.accept(raw, false) }), nil
}

// CallerOf returns who is at the other end of a connection of a Listener. It waits for the
// handshake unless something was read already. Caller.User is left for UserOf.
func CallerOf(c net.Conn) Caller {
	l, ok := c.(*lazyConn)
	if !ok {
		return Caller{From: fmt.Sprint(c.RemoteAddr())}
	}
	if _, err := l.open(); err != nil {
		return Caller{From: l.caller.From, Refused: refusal(err)}
	}
	return l.caller
}
