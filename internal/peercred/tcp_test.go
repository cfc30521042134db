package peercred_test

import (
	"net"
	"testing"

	"millrace/internal/peercred"
	"millrace/internal/testenv"
)

const stranger = 61021

func connect(t *testing.T) (near *net.TCPConn, far net.Conn) {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.2:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	nc, err := testenv.DialAs(t.Context(), stranger, "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nc.Close() })
	if far, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { far.Close() })
	return nc.(*net.TCPConn), far
}

func TestUserOfTCP(t *testing.T) {
	testenv.Require(t, testenv.Root)
	for name, tc := range map[string]struct {
		then func(*testing.T, *net.TCPConn)
		want int
	}{
		"open":        {func(*testing.T, *net.TCPConn) {}, stranger},
		"half closed": {func(_ *testing.T, c *net.TCPConn) { c.CloseWrite() }, stranger},
		"closed":      {func(_ *testing.T, c *net.TCPConn) { c.Close() }, peercred.Unknown},
		"reset, and root listens on its port": {func(t *testing.T, c *net.TCPConn) {
			t.Helper()
			if err := c.SetLinger(0); err != nil {
				t.Fatal(err)
			}
			c.Close()
			if l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", c.LocalAddr().String()); err == nil { // or another test has it
				t.Cleanup(func() { l.Close() })
			}
		}, peercred.Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			near, far := connect(t)
			tc.then(t, near)
			if uid, local := peercred.Local(far); uid != tc.want || !local {
				t.Errorf("uid %d, local %v: want %d", uid, local, tc.want)
			}
			if uid := peercred.OwnerByProc(far); uid != tc.want {
				t.Errorf("by /proc: uid %d, want %d", uid, tc.want)
			}
		})
	}
}

// The subflows of multipath TCP are sockets that the kernel makes.
func TestUsersOfBothEnds(t *testing.T) {
	testenv.Require(t, testenv.Root)
	for _, multipath := range []bool{false, true} {
		var lc net.ListenConfig
		var d net.Dialer
		lc.SetMultipathTCP(multipath)
		d.SetMultipathTCP(multipath)
		l, err := testenv.AsUser(stranger+1, func() (net.Listener, error) { return lc.Listen(t.Context(), "tcp", "127.0.0.2:0") })
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		near, err := testenv.AsUser(stranger, func() (net.Conn, error) { return d.DialContext(t.Context(), "tcp", l.Addr().String()) })
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { near.Close() })
		far, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { far.Close() })
		at := l.Addr().(*net.TCPAddr)
		if uid, _ := peercred.Local(far); uid != stranger || peercred.Listener(at) != stranger+1 || peercred.ListenerByProc(at) != stranger+1 {
			t.Errorf("multipath %v: uid %d has connected to %d, by /proc to %d", multipath, uid, peercred.Listener(at), peercred.ListenerByProc(at))
		}
	}
}

type addressed struct {
	net.Conn

	from, to string
}

func (a addressed) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(a.from), Port: 1} }
func (a addressed) LocalAddr() net.Addr  { return &net.TCPAddr{IP: net.ParseIP(a.to), Port: 2} }

func TestPeerWithoutASocketHere(t *testing.T) {
	for conn, want := range map[addressed]bool{
		{from: "192.0.2.1", to: "192.0.2.2"}: false, {from: "2001:db8::1", to: "2001:db8::2"}: false,
		{from: "192.0.2.1", to: "127.0.0.1"}: true,
		{from: "192.0.2.1", to: "192.0.2.1"}: true, {from: "::ffff:127.0.0.9", to: "127.0.0.1"}: true, {from: "::1", to: "::1"}: true,
	} {
		if uid, local := peercred.Local(conn); uid != peercred.Unknown || local != want {
			t.Errorf("from %s: uid %d, local %v", conn.from, uid, local)
		}
	}
}
