// Package earlyanswer lets an HTTP client hear a server that answers before it has read the
// body of the request, and then closes the connection. S3 servers refuse a PUT that way.
//
// net/http reports whichever it meets first, the answer or the failure to send the rest. The
// second hides why the request was refused, and even that it was.
package earlyanswer

import (
	"context"
	"errors"
	"net"
	"syscall"
)

// DialFunc is the type of http.Transport.DialContext.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// Dial has dial return a Conn.
func Dial(dial DialFunc) DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return Conn{c}, nil
	}
}

// Conn is a connection whose writes do not fail because the peer has closed it. Its reads
// bring what the peer had sent, and then tell of the end.
type Conn struct{ net.Conn }

// Write implements net.Conn.
func (c Conn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) {
		return len(p), nil
	}
	return n, err
}
