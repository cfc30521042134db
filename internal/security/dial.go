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
		t.s.conns.add(tcp, tracked{})
		return raw, nil
	}
	conn, answered, err := t.offerTLS(ctx, m, raw)
	if err == nil {
		t.s.conns.add(tcp, tracked{by: m, chain: conn.ConnectionState().PeerCertificates})
		return tlsConn{conn}, nil
	}
	_ = raw.Close() // the handshake's error says more
	switch {
	case answered || ctx.Err() != nil:
		return nil, err
	case t.Required():
		return nil, fmt.Errorf("the other side does not answer by TLS, which security.mode requires here; it may lack its certificates: %w", err)
	}
	if raw, err = dialAgain(ctx, raw); err != nil {
		return nil, err
	}
	t.s.conns.add(raw.(*net.TCPConn), tracked{by: m, fellBack: true})
	return raw, nil
}

func dialAgain(ctx context.Context, c net.Conn) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", c.RemoteAddr().String())
}

// retryTLS closes the connections that fell back to plain though their peer speaks TLS: it
// may have been switched on between the two attempts. Each is looked at once, since a peer
// that is switched on later closes them itself.
func (t Transport) retryTLS(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTime)
	defer cancel()
	for plain, m := range t.s.conns.fallenBack() {
		if probe, err := dialAgain(ctx, plain); err == nil {
			if _, answered, _ := t.To(AnyRole).offerTLS(ctx, m, probe); answered {
				_ = plain.Close() // its user connects again
			}
			_ = probe.Close()
		}
	}
}

// offerTLS shakes hands. answered says that the peer has shown a certificate, right or wrong.
func (t Transport) offerTLS(ctx context.Context, m *material, raw net.Conn) (_ *tls.Conn, answered bool, _ error) {
	conn := tls.Client(&batchedConn{Conn: raw}, &tls.Config{
		MinVersion:         tls.VersionTLS13,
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
	err := conn.HandshakeContext(ctx)
	return conn, answered, err
}

// tlsConn closes without TLS's farewell, which would wait for a peer that receives nothing.
// All our protocols notice by themselves when they are cut.
type tlsConn struct{ *tls.Conn }

func (c tlsConn) Close() error { return c.NetConn().Close() }

// Private reports whether nobody between the two ends can read a connection that Dial or
// Accept returned: it is TLS, or a Unix socket.
func Private(c net.Conn) bool {
	switch c.(type) {
	case tlsConn, *net.UnixConn:
		return true
	default:
		return false
	}
}
