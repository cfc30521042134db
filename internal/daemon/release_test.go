package daemon_test

import (
	"errors"
	"net"
	"syscall"
	"testing"

	"millrace/internal/daemon"
)

// TestRelease: the port stays bound, which is what keeps the kernel from choosing it, and
// Listen can have it again, even while a child that is being started holds the listener.
func TestRelease(t *testing.T) {
	e := daemon.Endpoint{Network: "tcp", Address: "127.0.0.1:0"}
	for range 2 {
		l, err := daemon.Listen(t.Context(), e)
		if err != nil {
			t.Fatal(err)
		}
		inherited, err := l.(*net.TCPListener).File()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = inherited.Close() })
		if err := daemon.Release(t.Context(), l); err != nil {
			t.Fatal(err)
		}
		e.Address = l.Addr().String()
		exclusive := net.Dialer{LocalAddr: l.Addr()} // it binds without SO_REUSEADDR
		if _, err := exclusive.DialContext(t.Context(), "tcp", "127.0.0.1:1"); !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("an exclusive use of the port: %v", err)
		}
	}
}
