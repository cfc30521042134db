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
		return UID(uid)
	}
	if a, ok := nc.RemoteAddr().(*net.TCPAddr); ok && !a.IP.IsLoopback() {
		return "host " + a.IP.String()
	}
	return "this host"
}

// UID names a user of this host.
func UID(uid int) string { return "uid " + strconv.Itoa(uid) }

type userKey struct{}

// WithUser returns a context whose work counts towards a user's share.
func WithUser(ctx context.Context, user string) context.Context {
	return context.WithValue(ctx, userKey{}, user)
}

// WithPeer is WithUser with the Peer of a connection, for http.Server.ConnContext.
func WithPeer(ctx context.Context, nc net.Conn) context.Context { return WithUser(ctx, Peer(nc)) }

// UserIn returns what WithUser has stored.
func UserIn(ctx context.Context) string {
	user, _ := ctx.Value(userKey{}).(string)
	return user
}
