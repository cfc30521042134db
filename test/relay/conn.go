package relay

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/wait"
)

const (
	// burst is the most bytes that the relay forwards at once, and sharedBurst the most while
	// connections take turns at a bandwidth.
	burst, sharedBurst = 256 << 10, 32 << 10
	// catchUp is how much of a delay the relay makes up for within one request or answer,
	// so that late timers on a busy machine do not lower the rate.
	catchUp = 25 * time.Millisecond
)

// conn is a connection through the relay, whose mutex guards it.
type conn struct {
	end     context.CancelFunc
	asked   bool // the client spoke last
	watched bool // its last request
	lossy   bool // it has dropped bytes
}

// pacer spreads bytes over time.
type pacer struct{ due time.Time }

// add returns when the last of n more bytes arrives.
func (p *pacer) add(now time.Time, n, rate int64) time.Time {
	if now.Sub(p.due) > catchUp {
		p.due = now.Add(-catchUp)
	}
	if rate > 0 {
		p.due = p.due.Add(time.Duration(n * int64(time.Second) / rate))
	}
	return p.due
}

// serve relays one connection until either end closes it.
func (r *Relay) serve(ctx context.Context, client net.Conn) {
	defer client.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c := &conn{end: cancel}
	if !r.enter(c) {
		return
	}
	defer r.leave(c)
	server, err := new(net.Dialer).DialContext(ctx, "tcp", r.server)
	if err != nil {
		return
	}
	defer server.Close()
	r.running.Go(func() { r.forward(ctx, c, server, client, false) })
	r.running.Go(func() { r.forward(ctx, c, client, server, true) })
	<-ctx.Done()
}

func (r *Relay) enter(c *conn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.link.Fault == Cut {
		return false
	}
	r.conns[c] = struct{}{}
	r.traffic.Connections++
	return true
}

func (r *Relay) leave(c *conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.conns, c)
}

// forward copies one direction until it fails, and then ends the connection. Each burst is held
// back until its last byte would have arrived.
func (r *Relay) forward(ctx context.Context, c *conn, to, from net.Conn, answers bool) {
	defer c.end()
	buf := make([]byte, 512)
	var own pacer
	for {
		head, n, err := peek(from, buf)
		if err != nil {
			return
		}
		sink := io.Discard
		if r.passes(ctx, c) {
			var due time.Time
			n, due = r.schedule(c, &own, head, n, answers)
			// A shorter sleep would take a millisecond anyway.
			if d := time.Until(due); d >= time.Millisecond && wait.For(ctx, d) != nil {
				return
			}
			sink = to
		}
		if _, err := io.CopyN(sink, from, n); err != nil { // by splice(2)
			return
		}
	}
}

// passes waits while the link holds bytes back, and reports whether they get through.
func (r *Relay) passes(ctx context.Context, c *conn) bool {
	for ctx.Err() == nil {
		r.mu.Lock()
		fault, changed := r.link.Fault, r.changed
		c.lossy = c.lossy || fault == BlackHole
		lossy := c.lossy
		r.mu.Unlock()
		if fault != Hold {
			return fault == None && !lossy
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return false
}

// schedule takes a burst of the bytes that are queued, which begin with head. It counts the burst,
// and returns its length and when it arrives.
func (r *Relay) schedule(c *conn, own *pacer, head []byte, queued int64, answers bool) (n int64, due time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now, link, begins := time.Now(), r.link, c.asked == answers
	c.asked, n = !answers, min(queued, burst)
	if !answers {
		if r.traffic.Sent += n; begins {
			line, _, _ := bytes.Cut(head, []byte("\n"))
			own.due, c.watched = now, link.Watch != "" && bytes.Contains(line, []byte(link.Watch))
			r.traffic.addRequest(line)
		}
		return n, own.add(now, n, link.Rate)
	}
	if begins {
		own.due = now.Add(link.Latency)
	}
	if link.Bandwidth > 0 {
		n = min(n, sharedBurst)
		due = r.shared.add(now, n, link.Bandwidth)
	}
	if r.traffic.Fetched += n; c.watched {
		r.traffic.Watched += n
	}
	if alone := own.add(now, n, link.Rate); alone.After(due) {
		due = alone
	}
	return n, due
}

// peek waits for bytes and returns the first of them, in buf, and how many there are. It
// consumes none.
func peek(c net.Conn, buf []byte) (head []byte, n int64, err error) {
	raw, err := c.(*net.TCPConn).SyscallConn() //nolint:forcetypeassert // the relay has no others
	if err != nil {
		return nil, 0, err
	}
	var got, queued int
	closed := raw.Read(func(fd uintptr) bool {
		if got, _, err = unix.Recvfrom(int(fd), buf, unix.MSG_PEEK); err == nil {
			queued, err = unix.IoctlGetInt(int(fd), unix.SIOCINQ)
		}
		return !errors.Is(err, unix.EAGAIN)
	})
	if err := errors.Join(closed, err); err != nil {
		return nil, 0, err
	}
	if got == 0 {
		return nil, 0, io.EOF
	}
	return buf[:got], int64(max(got, queued)), nil
}
