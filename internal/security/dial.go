package security

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
)

// To returns the Transport for dialing processes of a role. Without it, the other end must
// be a master.
func (t Transport) To(r Role) Transport {
	t.to = r
	return t
}

// Dial connects to another process of Millrace. A plain connection is the kernel's own, a
// *net.TCPConn or *net.UnixConn.
func (t Transport) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	var d net.Dialer
	raw, err := d.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return t.secure(ctx, raw)
}

// secure returns what to use for a connection that was just made, and closes it if it is
// not used.
func (t Transport) secure(ctx context.Context, raw net.Conn) (net.Conn, error) {
	tcp, ok := raw.(*net.TCPConn)
	if t.s == nil || !ok {
		return raw, nil
	}
	m := t.material()
	if m == nil {
		return t.usePlain(tcp, nil)
	}
	conn, answered, err := t.offerTLS(ctx, m, tcp)
	switch {
	case answered || ctx.Err() != nil:
		return conn, err
	case t.Required(), t.s.cfg.Mode == Auto && !tcp.RemoteAddr().(*net.TCPAddr).IP.IsLoopback():
		return nil, fmt.Errorf("the other side does not answer by TLS; if it has no certificates on purpose, set security.mode to off or permissive here: %w", err)
	}
	return t.fallBack(ctx, m, raw.RemoteAddr())
}

// fallBack connects in plaintext to a peer that has not answered by TLS, and then offers TLS
// once more. The first attempt may have met a process that was ending, or not switched on yet,
// and what is there now may refuse plain callers.
func (t Transport) fallBack(ctx context.Context, m *material, peer net.Addr) (net.Conn, error) {
	plain, err := dialAgain(ctx, peer)
	if err != nil {
		return nil, err
	}
	var conn net.Conn
	second, err := dialAgain(ctx, peer)
	if err == nil {
		var answered bool
		if conn, answered, err = t.offerTLS(ctx, m, second); !answered && ctx.Err() == nil {
			return t.usePlain(plain, m)
		}
	}
	_ = plain.Close() // nothing was sent by it
	return conn, err
}

// usePlain returns a connection that goes without TLS, or closes it.
func (t Transport) usePlain(nc *net.TCPConn, m *material) (net.Conn, error) {
	if err := t.s.checkServer(nc, m); err != nil {
		_ = nc.Close() // nothing was sent by it
		return nil, err
	}
	t.s.conns.add(nc, tracked{by: m})
	return nc, nil
}

func dialAgain(ctx context.Context, peer net.Addr) (*net.TCPConn, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", peer.String())
	if err != nil {
		return nil, err
	}
	return c.(*net.TCPConn), nil
}

// offerTLS does the handshake, and closes raw if that fails. answered says that the peer has
// shown a certificate, right or wrong.
func (t Transport) offerTLS(ctx context.Context, m *material, raw *net.TCPConn) (_ net.Conn, answered bool, _ error) {
	below := &recordConn{Conn: raw, batches: &t.s.batches}
	conn := tls.Client(below, &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: t.offeredProtocols(), DynamicRecordSizingDisabled: true,
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection looks at chain and role, in place of a host name
		VerifyConnection: func(s tls.ConnectionState) error {
			answered = true
			_, err := m.verify(s.PeerCertificates, cmp.Or(t.to, Master))
			return err
		},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if t.relay {
				return &tls.Certificate{}, nil
			}
			return cmp.Or(m.certificate, &tls.Certificate{}), nil
		},
	})
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close() // the handshake's error says more
		return nil, answered, err
	}
	t.s.conns.add(raw, tracked{by: m, chain: conn.ConnectionState().PeerCertificates})
	return newTLSConn(conn, below), true, nil
}
