package local

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"millrace/gateway/local/localtest"
	"millrace/internal/security"
	"millrace/internal/testenv"
)

func TestOneUserCannotTakeAllConnections(t *testing.T) {
	testenv.Require(t, testenv.Root)
	g, _ := serveSecured(t, newFakeClient(), security.Required)
	g.KeepIdle()
	greedy := os.Geteuid() + 1234
	for range g.cfg.Connections {
		dialAs(t, greedy, g.socket)
	}
	if a, err := dialAs(t, greedy, g.socket).Receive(); err != nil || !strings.Contains(string(a.JSON), `"busy"`) {
		t.Errorf("one more of that user: %+v, %v", a, err)
	}
	call(t, dialAs(t, greedy+1, g.socket), m{"op": "hello"}, nil)
}

// servePipes starts a gateway in a synctest bubble, and returns how to connect to it.
func servePipes(t *testing.T, connections int) (*Server, func() net.Conn) {
	t.Helper()
	l, cfg := queueListener{make(chan net.Conn)}, DefaultConfig()
	cfg.Connections = connections
	s, err := New(cfg, Deps{Client: newFakeClient(), Listener: l}, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		close(l.conns)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return s, func() net.Conn {
		ours, theirs := net.Pipe()
		l.conns <- theirs
		return ours
	}
}

func frameOf(text string) []byte {
	return append(binary.LittleEndian.AppendUint64(nil, uint64(len(text))), text...)
}

// exchange sends a request, and reads its answer from r.
func exchange(t *testing.T, w io.Writer, r io.Reader, request string) {
	t.Helper()
	var length uint64 // there is no body
	if _, err := w.Write(frameOf(request)); err != nil {
		t.Fatal(err)
	}
	if err := binary.Read(r, binary.LittleEndian, &length); err != nil {
		t.Fatal(err)
	}
	text := make([]byte, length)
	if _, err := io.ReadFull(r, text); err != nil || !json.Valid(text) || strings.Contains(string(text), "error") {
		t.Fatalf("%s: %q, %v", request, text, err)
	}
}

// readFor returns what arrives until the connection ends or a time has passed.
func readFor(nc net.Conn, d time.Duration) (got string, closed bool) {
	_ = nc.SetReadDeadline(time.Now().Add(d))
	b, err := io.ReadAll(nc)
	_ = nc.SetReadDeadline(time.Time{})
	return string(b), err == nil
}

func TestIdleConnectionIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, connect := servePipes(t, 1)
		c := connect()
		// The client has polled and seen nothing. Its request is answered though it comes late.
		early, closed := readFor(c, idleTimeout+closeGrace-time.Second)
		if len(early) != 1 || closed {
			t.Fatalf("the close is not announced: %q, closed: %v", early, closed)
		}
		exchange(t, c, io.MultiReader(strings.NewReader(early), c), `{"op":"hello"}`)
		exchange(t, c, c, `{"op":"hello"}`)
		if _, closed := readFor(c, idleTimeout+closeGrace+time.Second); !closed {
			t.Error("the idle connection stays")
		}
	})
}

func TestIdleConnectionStays(t *testing.T) {
	for why, prepare := range map[string]func(*testing.T) net.Conn{
		"its user has few": func(t *testing.T) net.Conn {
			t.Helper()
			_, connect := servePipes(t, idleShare)
			return connect()
		},
		"it keeps the process alive": func(t *testing.T) net.Conn {
			t.Helper()
			s, connect := servePipes(t, 1)
			s.KeepIdle()
			return connect()
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			if got, closed := readFor(prepare(t), time.Hour); got != "" || closed {
				t.Errorf("%s: got %q, closed: %v", why, got, closed)
			}
		})
	}
}

func TestHalfAFrameHeaderTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, connect := servePipes(t, idleShare)
		c := connect()
		if _, err := c.Write([]byte{1}); err != nil {
			t.Fatal(err)
		}
		if _, closed := readFor(c, frameTimeout+time.Second); !closed {
			t.Error("the connection stays")
		}
	})
}

// A connection is not closed while that would lose a file or spoil an answer.
func TestClosable(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", t.TempDir()+"/s")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, dialErr := localtest.Dial(t.Context(), l.Addr().String())
	nc, err := l.Accept()
	if err := errors.Join(dialErr, err); err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	defer nc.Close()
	c := newConn(serve(t, newFakeClient(), func(c *Config, _ *Deps) { c.Connections = 1 }).Server, nc, false)
	c.s.slots.TryAcquire(c.user)
	if _, err := nc.Write(frameOf("{}")); err != nil || c.closable() {
		t.Errorf("it is closed with an unread answer (%v)", err)
	}
	if _, err := client.Receive(); err != nil || !c.closable() {
		t.Errorf("it is not closed when the answer was read (%v)", err)
	}
	if c.draft = new(draft); c.closable() {
		t.Error("it is closed while it writes a file")
	}
}
