package route

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"millrace/internal/errs"
)

const (
	// redialAfter keeps readers from dialing a dead worker one after the other.
	redialAfter = 100 * time.Millisecond
	// A connection is busy with busyBytes in flight. Each read counts for at least minReadCost.
	busyBytes, minReadCost = 1 << 20, 64 << 10
)

// readSlot chooses the connection for a read: the first one that is not busy, or else the least busy.
// Requests on one connection share packets and system calls, and reach the disk in order. Further
// connections add bandwidth.
func (w *Worker) readSlot() *slot {
	best := w.slots[0]
	for _, s := range w.slots[1:] {
		if load := best.inFlight.Load(); load >= busyBytes && s.inFlight.Load() < load {
			best = s
		}
	}
	return best
}

// nextSlot returns each connection in turn, for requests that read no bytes.
func (w *Worker) nextSlot() *slot { return w.slots[w.next.Add(1)%uint32(len(w.slots))] }

// slot holds one connection, which is dialed on demand.
type slot struct {
	inFlight atomic.Int64 // the cost of its reads, in bytes

	turn   chan struct{} // a lock for the fields below that can be waited for with a context
	conn   *dataConn
	failed time.Time
	err    error  // of the last dial
	with   *token // the access token of that dial
	closed bool
}

// get returns the connection, after sending the current access token on it if needed.
func (s *slot) get(ctx context.Context, w *workers, m *member) (*dataConn, error) {
	c, err := s.connect(ctx, w, m)
	if err != nil {
		return nil, err
	}
	return c, c.sent.update(ctx, w.tokens)
}

func (s *slot) connect(ctx context.Context, w *workers, m *member) (*dataConn, error) {
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, errs.E(errs.KindOf(ctx.Err()), "", "", ctx.Err())
	}
	defer func() { <-s.turn }()
	if s.closed {
		return nil, errs.E(errs.Unavailable, "", "", errors.New("the worker has other addresses now"))
	}
	if s.conn != nil {
		select {
		case <-s.conn.Done():
			_ = s.conn.Close() // it is over; this waits for its goroutines
			s.conn = nil
		default:
			return s.conn, nil
		}
	}
	with := w.tokens.current.Load()
	if s.err != nil && s.with == with && time.Since(s.failed) < redialAfter {
		return nil, s.err
	}
	c, err := w.dial(ctx, m)
	if err != nil {
		if ctx.Err() == nil { // else it says nothing about the worker
			s.failed, s.err, s.with = time.Now(), err, with
		}
		return nil, err
	}
	s.conn, s.err = c, nil
	return c, nil
}

func (s *slot) close() {
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	s.closed = true
	if s.conn != nil {
		_ = s.conn.Close() // reads in flight fail over
		s.conn = nil
	}
}
