package cachemaster

import (
	"net"
	"sync"
	"sync/atomic"
)

// sharedListener lends a listener to one instance after the other.
type sharedListener struct {
	net.Listener

	accepted chan accepted
	last     atomic.Bool // no instance follows
}

type accepted struct {
	conn net.Conn
	err  error
}

func share(l net.Listener) *sharedListener {
	return &sharedListener{Listener: l, accepted: make(chan accepted)}
}

// serve accepts connections for the instances. stop closes the listener, and waits for that to end.
func (l *sharedListener) serve() (stop func()) {
	stopped := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			conn, err := l.Accept()
			select {
			case l.accepted <- accepted{conn, err}:
			case <-stopped:
				if err == nil {
					_ = conn.Close() // nothing was read or sent
				}
				return
			}
		}
	})
	return func() {
		close(stopped)
		_ = l.Close() // which the last instance may have done
		wg.Wait()
	}
}

// closeWithLent has the listener closed with the lent one, so that callers turn to other masters at once.
func (l *sharedListener) closeWithLent() { l.last.Store(true) }

func (l *sharedListener) lend() net.Listener {
	lent := &lentListener{shared: l, closed: make(chan struct{})}
	lent.close = sync.OnceValue(func() error {
		if close(lent.closed); l.last.Load() {
			return l.Close()
		}
		return nil
	})
	return lent
}

// lentListener is the net.Listener of one instance.
type lentListener struct {
	shared *sharedListener
	closed chan struct{}
	close  func() error
}

func (l *lentListener) Accept() (net.Conn, error) {
	select {
	case a := <-l.shared.accepted:
		return a.conn, a.err
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *lentListener) Close() error   { return l.close() }
func (l *lentListener) Addr() net.Addr { return l.shared.Addr() }
