package blockio

import (
	"errors"
	"net"
	"runtime"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/security"
)

const (
	// sendRounds is how often one caller sends what others queued meanwhile,
	// before it leaves the rest to the connection's goroutine.
	sendRounds = 4
	// keepBuffer is the largest buffer that is kept for later.
	keepBuffer = 64 << 10
	// maxDelay is how long a frame of sendLater waits for another one.
	maxDelay = 100 * time.Millisecond
)

// sendQueue is the sending half of a client's connection. Frames are gathered
// in a buffer; whoever finds nobody sending tries to send it himself, without
// ever waiting for the peer. What the kernel does not take at once is left to
// the connection's goroutine, so that no caller hangs behind a peer that does
// not receive. The buffer is bounded by the requests in flight and the handles.
type sendQueue struct {
	raw  syscall.RawConn // nil where the connection has no descriptor
	kick chan struct{}   // tells the goroutine that sending is its turn
	due  *time.Timer     // tells it to flush
	busy func() bool     // whether other requests are in flight

	mu      sync.Mutex
	buf     []byte // frames that nobody sends yet
	spare   []byte // room for the next buf
	sending bool   // by a caller or by the goroutine
	delayed bool   // due is running
	closed  bool
	idle    sync.Cond // nobody sends any more, or it is closed

	// Of whoever is sending.
	rest   []byte
	unsent bool // a write of rest is due, even of an empty one: TLS may hold records
	try    func(fd uintptr)
}

func (q *sendQueue) init(nc net.Conn, busy func() bool) {
	q.raw = rawConn(nc)
	q.busy = busy
	q.due = time.NewTimer(maxDelay)
	q.due.Stop()
	q.idle.L = &q.mu
	q.kick = make(chan struct{}, 1)
	write := writeNow
	if tls, ok := nc.(*security.TLSConn); ok {
		write = tls.WriteNow
	}
	q.try = func(fd uintptr) {
		rest, sent := write(fd, q.rest)
		q.rest, q.unsent = rest, !sent
	}
}

// writeNow sends what a socket takes at once.
func writeNow(fd uintptr, p []byte) (rest []byte, sent bool) {
	n, _ := unix.SendmsgN(int(fd), p, nil, nil, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL) // the goroutine waits, or meets the error again
	return p[max(n, 0):], n == len(p)
}

// send queues one frame and sees to it that it is sent.
func (q *sendQueue) send(h *header, payload []byte) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return
	}
	q.buf = appendHeader(q.buf, h)
	q.buf = append(q.buf, payload...)
	if q.sending {
		return
	}
	q.sending = true
	if q.busy() {
		// Others are likely to send too as soon as they run; together it is
		// one system call. Halves the processor time of small reads.
		q.mu.Unlock()
		runtime.Gosched()
		q.mu.Lock()
	}
	for round := 0; len(q.buf) > 0; round++ {
		if q.raw == nil || round == sendRounds {
			q.kick <- struct{}{} // has room: one turn at a time
			return
		}
		out := q.take()
		q.mu.Unlock()
		q.rest, q.unsent = out, true
		_ = q.raw.Control(q.try) // what it could not do is unsent
		q.mu.Lock()
		if q.unsent {
			q.kick <- struct{}{}
			return
		}
		q.give(out)
	}
	q.sending = false
	q.idle.Signal()
}

// sendLater queues a frame for which nobody waits, and so saves it a packet of its own.
func (q *sendQueue) sendLater(h *header) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return
	}
	q.buf = appendHeader(q.buf, h)
	if !q.delayed {
		q.delayed = true
		q.due.Reset(maxDelay)
	}
}

// flush gives the goroutine its turn if frames of sendLater are left.
func (q *sendQueue) flush() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.delayed = false
	if len(q.buf) > 0 && !q.sending {
		q.sending = true
		q.kick <- struct{}{}
	}
}

// sendNow sends a large frame from where it is. It waits for its turn and for the peer;
// an error must end the connection.
func (q *sendQueue) sendNow(nc net.Conn, head, data []byte, timeout time.Duration) error {
	q.mu.Lock()
	for q.sending && !q.closed {
		q.idle.Wait()
	}
	closed := q.closed
	q.sending = true
	q.mu.Unlock()
	if closed {
		return net.ErrClosed
	}
	if err := nc.SetWriteDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	pieces, bulk := net.Buffers{head, data}, security.Bulk(nc)
	if bulk != nc {
		if _, err := nc.Write(head); err != nil {
			return err
		}
		pieces = pieces[1:]
	}
	if _, err := writeAll(bulk, &pieces, false); err != nil {
		return err
	}
	return q.drain(nc, timeout)
}

// take returns the frames that nobody sends yet. Called with the lock.
func (q *sendQueue) take() []byte {
	out := q.buf
	q.buf, q.spare = q.spare[:0], nil
	return out
}

// give returns a buffer. Called with the lock.
func (q *sendQueue) give(out []byte) {
	if cap(out) <= keepBuffer {
		q.spare = out[:0]
	}
}

// drain sends all there is, waiting for the peer: the goroutine's turn.
func (q *sendQueue) drain(nc net.Conn, timeout time.Duration) error {
	for {
		if q.unsent {
			if err := nc.SetWriteDeadline(time.Now().Add(timeout)); err != nil {
				return err
			}
			if _, err := nc.Write(q.rest); err != nil {
				return err
			}
			q.rest, q.unsent = nil, false
		}
		q.mu.Lock()
		if len(q.buf) == 0 {
			q.sending = false
			q.idle.Signal()
			q.mu.Unlock()
			return nil
		}
		q.rest, q.unsent = q.take(), true
		q.mu.Unlock()
	}
}

// close makes send do nothing from now on.
func (q *sendQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.idle.Broadcast()
	q.buf = nil
}

// writeFrames is the goroutine that sends what callers could not, and that
// ends a connection whose server does not end canceled requests.
func (c *Conn) writeFrames() {
	defer c.out.close()
	timeout := c.cfg.CancelTimeout.Std()
	var late <-chan time.Time // nil while nothing is watched
	for {
		select {
		case <-c.done:
			return
		case <-c.out.kick:
			if err := c.out.drain(c.nc, c.cfg.WriteTimeout.Std()); err != nil {
				c.fail(err)
				return
			}
		case <-c.out.due.C:
			c.out.flush()
		case <-c.watch:
			if late == nil {
				late = time.After(timeout)
			}
		case now := <-late:
			late = nil
			oldest := c.oldestAbandoned()
			switch {
			case oldest.IsZero():
			case now.Sub(oldest) >= timeout:
				c.fail(errors.New("the server does not end canceled requests"))
				return
			default:
				late = time.After(timeout - now.Sub(oldest))
			}
		}
	}
}

// oldestAbandoned returns when the call was abandoned that is in flight
// longest since then; zero if there is none.
func (c *Conn) oldestAbandoned() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	var oldest time.Time
	for _, k := range c.pending {
		if t := k.abandonedAt(); !t.IsZero() && (oldest.IsZero() || t.Before(oldest)) {
			oldest = t
		}
	}
	return oldest
}
