package relay

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"go.uber.org/goleak"

	"millrace/internal/must"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// echoTCP starts a server that sends back what it gets.
func echoTCP(t *testing.T) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	t.Cleanup(func() { _ = ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				_, _ = io.Copy(c, c) // it ends with the test
				_ = c.Close()
			}()
		}
	}()
	return ln.Addr().String()
}

func startLink(t *testing.T) *Relay {
	t.Helper()
	l, err := Start(t.Context(), "127.0.0.1", echoTCP(t), Link{})
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, l.Stop()) })
	return l
}

func dial(t *testing.T, l *Relay) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", l.listener.Addr().String())
	must.OK(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// say sends a word and returns what comes back within the time.
func say(t *testing.T, c net.Conn, word string, within time.Duration) (string, error) {
	t.Helper()
	if _, err := io.WriteString(c, word); err != nil {
		return "", err
	}
	return hear(t, c, len(word), within)
}

func hear(t *testing.T, c net.Conn, n int, within time.Duration) (string, error) {
	t.Helper()
	must.OK(t, c.SetReadDeadline(time.Now().Add(within)))
	p := make([]byte, n)
	n, err := io.ReadFull(c, p)
	return string(p[:n]), err
}

const (
	waitTimeout = time.Minute            // for what must happen
	moment      = 100 * time.Millisecond // for what must not
)

func isTimeout(err error) bool {
	var ne net.Error
	return errors.As(err, &ne) && ne.Timeout()
}

func TestLinkPasses(t *testing.T) {
	l := startLink(t)
	c := dial(t, l)
	for _, delay := range []time.Duration{0, time.Millisecond} {
		l.Set(Link{Latency: delay})
		if got, err := say(t, c, "hello", waitTimeout); got != "hello" || err != nil {
			t.Errorf("delay %v: got %q, %v", delay, got, err)
		}
	}
}

func TestLinkHolds(t *testing.T) {
	l := startLink(t)
	c := dial(t, l)
	l.Set(Link{Fault: Hold})
	if got, err := say(t, c, "hello", moment); got != "" || !isTimeout(err) {
		t.Errorf("held: got %q, %v", got, err)
	}
	l.Set(Link{})
	if got, err := hear(t, c, 5, waitTimeout); got != "hello" || err != nil {
		t.Errorf("released: got %q, %v", got, err)
	}
}

func TestLinkCuts(t *testing.T) {
	l := startLink(t)
	c := dial(t, l)
	_, err := say(t, c, "hello", waitTimeout)
	must.OK(t, err)
	l.Set(Link{Fault: Cut})
	for name, c := range map[string]net.Conn{"old": c, "new": dial(t, l)} {
		if got, err := hear(t, c, 1, waitTimeout); got != "" || err == nil || isTimeout(err) {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
	l.Set(Link{})
	if got, err := say(t, dial(t, l), "hello", waitTimeout); got != "hello" || err != nil {
		t.Errorf("after the cut: got %q, %v", got, err)
	}
}

func TestLinkSwallows(t *testing.T) {
	l := startLink(t)
	idle, c := dial(t, l), dial(t, l)
	for _, c := range []net.Conn{idle, c} {
		_, err := say(t, c, "hello", waitTimeout)
		must.OK(t, err)
	}
	l.Set(Link{Fault: BlackHole})
	if got, err := say(t, c, "hello", moment); got != "" || !isTimeout(err) {
		t.Errorf("swallowed: got %q, %v", got, err)
	}
	l.Set(Link{})
	if got, err := hear(t, c, 1, waitTimeout); got != "" || err == nil || isTimeout(err) {
		t.Errorf("a connection that lost bytes goes on: got %q, %v", got, err)
	}
	if got, err := say(t, idle, "hello", waitTimeout); got != "hello" || err != nil {
		t.Errorf("one that lost none: got %q, %v", got, err)
	}
}
