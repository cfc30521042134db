package share

import (
	"context"
	"net"
	"net/http"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"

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

// LimitConnections shares a limit of connections among the peers of an HTTP server, and closes
// those beyond it. The limit is at most half of the files that the process may open.
//
// It extends the server's ConnContext and ConnState, so set these first. The server's
// handlers must not hijack connections.
func LimitConnections(srv *http.Server, limit int) {
	var files unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &files) == nil {
		limit = int(min(uint64(limit), files.Cur/2))
	}
	slots := New(limit)
	var peers sync.Map // of the connections that hold a slot
	connContext, connState := srv.ConnContext, srv.ConnState
	srv.ConnContext = func(ctx context.Context, nc net.Conn) context.Context {
		peer := Peer(nc)
		if slots.TryAcquire(peer) {
			peers.Store(nc, peer)
		} else {
			_ = nc.Close() // the server's first read fails
		}
		if connContext != nil {
			ctx = connContext(ctx, nc)
		}
		return context.WithValue(ctx, peerKey{}, peer)
	}
	srv.ConnState = func(nc net.Conn, state http.ConnState) {
		if state == http.StateClosed {
			if peer, ok := peers.LoadAndDelete(nc); ok {
				slots.Release(peer.(string))
			}
		}
		if connState != nil {
			connState(nc, state)
		}
	}
}

// PeerIn returns the Peer of a request to a server with LimitConnections.
func PeerIn(ctx context.Context) string {
	peer, _ := ctx.Value(peerKey{}).(string)
	return peer
}
