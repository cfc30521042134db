package share

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"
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

// pipes is a listener of connections in memory.
type pipes chan net.Conn

func (l pipes) Accept() (net.Conn, error) {
	if nc, ok := <-l; ok {
		return nc, nil
	}
	return nil, net.ErrClosed
}

func (pipes) Close() error   { return nil }
func (pipes) Addr() net.Addr { return &net.TCPAddr{} }

type connFrom struct {
	net.Conn

	ip string
}

func (c connFrom) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.ip)} }

func TestLimitConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := &http.Server{ReadHeaderTimeout: time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Peer", PeerIn(r.Context()))
		})}
		LimitConnections(srv, 2)
		l := make(pipes)
		var serving sync.WaitGroup
		defer serving.Wait()
		defer close(l)
		serving.Go(func() {
			if err := srv.Serve(l); !errors.Is(err, net.ErrClosed) {
				t.Error(err)
			}
		})
		connect := func(ip, want string) net.Conn {
			t.Helper()
			ours, theirs := net.Pipe()
			t.Cleanup(func() { ours.Close() })
			l <- connFrom{theirs, ip}
			_, _ = io.WriteString(ours, "GET / HTTP/1.1\r\nHost: x\r\n\r\n") // if it fails, so does the read
			got := "refused"
			if answer, err := http.ReadResponse(bufio.NewReader(ours), nil); err == nil {
				got = answer.Header.Get("Peer")
				answer.Body.Close()
			}
			if got != want {
				t.Errorf("from %s: %s, want %s", ip, got, want)
			}
			synctest.Wait()
			return ours
		}
		first := connect("127.0.0.1", "this host")
		connect("127.0.0.2", "this host")
		connect("127.0.0.3", "refused")
		connect("::1", "refused")
		connect("192.0.2.1", "host 192.0.2.1").Close()
		first.Close()
		synctest.Wait()
		connect("127.0.0.1", "this host")
	})
}
