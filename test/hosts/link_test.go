package hosts_test

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"testing"
	"time"

	"millrace/internal/must"
	"millrace/test/hosts"
)

// Only lower bounds are asserted, which a busy machine cannot break.
func TestLinksDelayLimitAndCount(t *testing.T) {
	for name, link := range map[string]hosts.Link{"plain": {}, "delay": {Delay: 10 * time.Millisecond}, "rate": {Rate: 8 << 20}} {
		t.Run(name, func(t *testing.T) {
			n := network(t)
			must.OK(t, n.AddLinked(t.Context(), "a", link))
			must.OK(t, n.AddLinked(t.Context(), "b", link))
			var l net.Listener
			must.OK(t, n.Do("a", func() (err error) {
				l, err = net.Listen("tcp", n.NetworkPlace("a").Address+":0")
				return err
			}))
			defer l.Close()
			var b net.Conn
			must.OK(t, n.Do("b", func() (err error) {
				b, err = net.DialTimeout("tcp", l.Addr().String(), time.Minute)
				return err
			}))
			defer b.Close()
			a, err := l.Accept()
			must.OK(t, err)
			defer a.Close()

			if took := transfer(t, a, b, 1) + transfer(t, b, a, 1); took < 2*link.Delay {
				t.Errorf("a round trip took %v", took)
			}
			const size = 2 << 20
			if took := transfer(t, a, b, size); link.Rate > 0 && size/took.Seconds() > float64(link.Rate) {
				t.Errorf("%d bytes took %v", size, took)
			}
			sent, err := n.Sent()
			if err != nil || sent["a"] < size || sent["b"] > size/4 {
				t.Errorf("a sent %d bytes to b, and the counts are %v, %v", size, sent, err)
			}
		})
	}
}

func transfer(t *testing.T, from, to net.Conn, n int) time.Duration {
	t.Helper()
	want, got := make([]byte, n), make([]byte, n)
	rand.Read(want)
	began, written := time.Now(), make(chan error, 1)
	must.OK(t, to.SetReadDeadline(began.Add(time.Minute)))
	go func() {
		_, err := from.Write(want)
		written <- err
	}()
	_, err := io.ReadFull(to, got)
	must.OK(t, err)
	must.OK(t, <-written)
	if !bytes.Equal(got, want) {
		t.Error("other bytes arrived")
	}
	return time.Since(began)
}
