package daemon

import (
	"context"
	"net"
	"syscall"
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
			shutDown(far)
			far.Close()
		}
		near.Close()
	}
	shutDown(l)
	return l.Close()
}

// shutDown ends a socket for all who hold it. Closing is not enough: a child that another
// goroutine is starting has a copy of each descriptor until its exec is complete.
func shutDown(socket any) {
	if conn, ok := socket.(syscall.Conn); ok {
		if raw, err := conn.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { _ = syscall.Shutdown(int(fd), syscall.SHUT_RDWR) })
		}
	}
}
