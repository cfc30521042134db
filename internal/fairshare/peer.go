package fairshare

import (
	"context"
	"net"
	"strconv"

	"millrace/internal/peercred"
)

// Peer names the user of a connection before anything was read from it: the uid where the
// kernel tells it, and otherwise the host. All loopback addresses are one host, since any
// local user can send from any of them.
func Peer(nc net.Conn) string {
	if uid, ok := peercred.Quick(nc); ok {
		return "uid " + strconv.Itoa(uid)
	}
	if a, ok := nc.RemoteAddr().(*net.TCPAddr); ok && !a.IP.IsLoopback() {
		return "host " + a.IP.String()
	}
	return "this host"
}

type peerKey struct{}

// WithPeer returns a context that has the Peer of a connection, for http.Server.ConnContext.
func WithPeer(ctx context.Context, nc net.Conn) context.Context {
	return context.WithValue(ctx, peerKey{}, Peer(nc))
}

// PeerIn returns what WithPeer has stored.
func PeerIn(ctx context.Context) string {
	peer, _ := ctx.Value(peerKey{}).(string)
	return peer
}
