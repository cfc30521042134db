package security

import (
	"crypto/tls"
	"net"
	"net/netip"
	"slices"
)

// unencryptedBulk is the ALPN protocol by which both ends agree, within the TLS handshake, to send
// file data past TLS.
const unencryptedBulk = "millrace-unencrypted-bulk"

// ForBulk returns the Transport for dialing workers to read or write file data, which they may
// choose to leave unencrypted: see Bulk. gRPC then sends everything after the handshake that way.
func (t Transport) ForBulk() Transport {
	t.to, t.bulk = Worker, true
	return t
}

// Bulk returns what carries the file data of a connection that Dial or Accept returned: its Socket if
// the worker has the caller in Config.UnencryptedNetworks, and otherwise c. Nothing may be read
// from c while the next bytes are those of the Socket.
func Bulk(c net.Conn) net.Conn {
	if t, ok := c.(*TLSConn); ok && t.unencrypted {
		return t.below.Conn
	}
	return c
}

// offeredProtocols returns what a caller offers by ALPN.
func (t Transport) offeredProtocols() []string {
	if t.bulk {
		return []string{unencryptedBulk}
	}
	return nil
}

// leavesUnencrypted reports whether a server agrees to unencryptedBulk with a caller.
func (s *state) leavesUnencrypted(hello *tls.ClientHelloInfo) bool {
	from := hello.Conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap().WithZone("")
	return s.role == Worker && slices.Contains(hello.SupportedProtos, unencryptedBulk) &&
		slices.ContainsFunc(s.cfg.UnencryptedNetworks, func(network string) bool {
			return netip.MustParsePrefix(network).Contains(from) // Open has validated it
		})
}
