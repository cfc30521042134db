package origin

import (
	"context"
	"errors"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/referral"
	"millrace/internal/errs"
)

// In multiples of PeersConfig.Timeout.
const (
	// throughTimeouts is how long a peer may take that waits for the bytes itself, since they may come from
	// the under-store. A frozen one costs as much.
	throughTimeouts = 2
	// busyTimeouts is how long it may take for a large file while it is alive. Such a file fills the links, and
	// giving up would fetch its bytes twice.
	busyTimeouts = 8
)

var errSilent = errs.E(errs.Timeout, "", "", errors.New("the worker does not answer"))

// withTimeout returns the context of one request. Each hop from the owner adds a timeout, so that those who
// read from a stuck worker give up before the workers that wait for them.
func (r *peerRead) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	timeout := r.peers.cfg.Timeout
	switch {
	case !r.through && r.depth == 0:
		return context.WithTimeout(ctx, timeout)
	case r.req.Ticket.Length < referral.MinLength:
		return context.WithTimeout(ctx, throughTimeouts*timeout)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Duration(busyTimeouts+r.depth)*timeout)
	ctx, stop := r.peers.conns.whileAlive(ctx, block.WorkerID(r.from.GetId()), throughTimeouts*timeout)
	return ctx, func() {
		stop()
		cancel()
	}
}

// whileAlive returns a context that ends with errSilent when a peer has answered neither a request nor a
// probe for about the given time.
func (c *connections) whileAlive(ctx context.Context, id block.WorkerID, silence time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	interval, done := silence/4, make(chan struct{})
	watch := time.AfterFunc(interval, func() {
		defer close(done)
		for x := c.lookup(id); x != nil && x.probe(ctx, c.config, interval, silence-interval); {
			select {
			case <-ctx.Done():
				return
			case <-time.After(interval):
			}
		}
		cancel(errSilent)
	})
	return ctx, func() {
		if cancel(nil); !watch.Stop() {
			<-done
		}
	}
}

// probe reports whether the peer has answered within maxAge, or does so within the timeout. It dials anew, since
// the shared connection may have a long queue. Concurrent callers share one dial.
func (x *peer) probe(ctx context.Context, config blockio.ClientConfig, maxAge, timeout time.Duration) bool {
	since := time.Now().Add(-maxAge)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	select {
	case x.probing <- struct{}{}:
		defer func() { <-x.probing }()
	case <-ctx.Done():
	}
	if ctx.Err() == nil && !x.answeredSince(since) {
		if conn, err := blockio.Dial(ctx, "tcp", x.address, config); err == nil {
			x.answered.Store(new(time.Now()))
			_ = conn.Close() // it was not used
		} else {
			<-ctx.Done() // one that refuses new connections may still answer on ours
		}
	}
	return x.answeredSince(since)
}

func (x *peer) answeredSince(t time.Time) bool {
	last := x.answered.Load()
	return last != nil && last.After(t)
}
