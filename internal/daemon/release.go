package daemon

import (
	"context"
	"net"
	"time"
)

// Release closes a TCP listener whose port is to be used again soon. For a minute the
// kernel does not give that port to programs that ask for any free one, while Listen can
// have it at once: a connection that the listener's side closes first stays in TIME_WAIT.
// If no connection can be made, the port is merely free.
func Release(ctx context.Context, l net.Listener) error {
	dialer := net.Dialer{Timeout: time.Second}
	if near, err := dialer.DialContext(ctx, "tcp", l.Addr().String()); err == nil {
		if far, err := l.Accept(); err == nil {
			far.Close()
		}
		near.Close()
	}
	return l.Close()
}
