package blockio

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"

	"millrace/internal/security"
)

// tcpOption is a socket option that changes from frame to frame. It is set only if its value differs,
// without an allocation, and not at all on other connections than TCP.
type tcpOption struct {
	raw   syscall.RawConn
	value int
	apply func(fd uintptr)
}

func (o *tcpOption) init(conn net.Conn, level, name int) {
	if _, ok := security.Socket(conn).(*net.TCPConn); ok {
		o.raw = rawConn(conn)
		o.apply = func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), level, name, o.value) } // only saves CPU time
	}
}

func (o *tcpOption) set(value int) {
	if o.raw != nil && o.value != value {
		o.value = value
		_ = o.raw.Control(o.apply) // a closed socket fails its next use too
	}
}
