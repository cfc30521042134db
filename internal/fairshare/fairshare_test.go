package fairshare

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
)

func TestGreedyUsers(t *testing.T) {
	s := New(1024)
	users := []string{"a", "b", "c", "d"}
	var held []int
	for _, user := range users {
		n := 0
		for s.TryAcquire(user) {
			n++
		}
		held = append(held, n)
	}
	if want := []int{1024, 128, 64, 32}; !slices.Equal(held, want) {
		t.Errorf("they hold %v, want %v", held, want)
	}
	for i, user := range users {
		for range held[i] {
			s.Release(user)
		}
	}
	if s.total != 0 || len(s.held) != 0 {
		t.Errorf("%d slots are left: %v", s.total, s.held)
	}
}

func TestWhoHoldsFewestIsNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(4)
		for _, user := range []string{"a", "a", "a", "a", "b"} {
			s.TryAcquire(user)
		}
		ctx, cancel := context.WithCancel(t.Context())
		served := make(chan string, 4)
		for _, request := range []string{"a1", "a2", "a3", "b1"} {
			go func() {
				if s.Acquire(ctx, request[:1]) == nil {
					served <- request
				}
			}()
			synctest.Wait()
		}
		s.Release("a") // the one slot of the reserve is not for a user who has one
		for _, want := range []string{"b1", "a1", "a2"} {
			synctest.Wait()
			if len(served) > 0 {
				t.Fatalf("%s is served without a free slot", <-served)
			}
			s.Release("a")
			if got := <-served; got != want {
				t.Errorf("%s is served, want %s", got, want)
			}
		}
		cancel()
		synctest.Wait()
		if s.total != 4 || len(s.waiting) != 0 || len(served) != 0 {
			t.Errorf("after the last gave up: %v held, %v waiting", s.held, s.waiting)
		}
	})
}

func TestPeerOnLoopbackIsItsUser(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	near, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	if got, want := Peer(far), "uid "+strconv.Itoa(os.Geteuid()); got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// from is a listener whose next connection claims to come from ip.
type from struct {
	net.Listener

	ip chan string
}

type connFrom struct {
	*net.TCPConn

	ip string
}

func (c connFrom) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.ip), Port: 1} }

func (l from) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return connFrom{nc.(*net.TCPConn), <-l.ip}, nil
}

func TestListener(t *testing.T) {
	raw, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	ips := make(chan string, 8)
	l := Listener(from{raw, ips}, 2)
	dial := func(ip string) net.Conn {
		nc, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { nc.Close() })
		ips <- ip
		return nc
	}
	accept := func(ip, peer string) net.Conn {
		t.Helper()
		dial(ip)
		nc, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { nc.Close() })
		if c := nc.(connFrom); c.ip != ip || Peer(c) != peer {
			t.Fatalf("accepted %s as %s, want %s as %s", c.ip, Peer(c), ip, peer)
		}
		return nc
	}
	first := accept("127.0.0.1", "this host")
	accept("127.0.0.2", "this host")
	refused := []net.Conn{dial("127.0.0.3"), dial("::1")}
	accept("192.0.2.1", "host 192.0.2.1").Close()
	for _, nc := range refused {
		if _, err := nc.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("a connection beyond the limit reads %v", err)
		}
	}
	first.Close()
	accept("127.0.0.1", "this host")
}

func TestManySlotsAreGrantedAsSingleOnesWouldBe(t *testing.T) {
	s := New(1024)
	for user, most := range []int{1024, 128, 64} {
		if s.TryAcquireN(UID(user), most+1) || !s.Available(UID(user)) || !s.TryAcquireN(UID(user), most) || s.Available(UID(user)) {
			t.Fatalf("user %d does not get exactly %d", user, most)
		}
	}
}
