package optrace

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/gob"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/internal/peercred"
	"millrace/internal/wait"
)

const (
	maxSubscribers  = 8
	subscriberQueue = 8192 // events
)

// subscribers are the mount's side of Subscribe. A slow subscriber loses events, and never makes
// a request wait.
type subscribers struct {
	socket string // set before the first request; empty if there is none
	count  atomic.Int32

	mu  sync.RWMutex
	all []*subscriber
}

type subscriber struct {
	queue chan *Event
	lost  atomic.Int64
}

// present reports whether there are subscribers.
func (f *subscribers) present() bool { return f.count.Load() > 0 }

// publish sends an event to all subscribers. It must not be changed afterwards.
func (f *subscribers) publish(e *Event) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, to := range f.all {
		select {
		case to.queue <- e:
		default:
			to.lost.Add(1)
		}
	}
}

// serve accepts subscribers until stop is called, which waits for their connections to end.
func (f *subscribers) serve(ctx context.Context, log *slog.Logger) (stop func()) {
	l, err := new(net.ListenConfig).Listen(ctx, "unix", socketPrefix+rand.Text())
	if err != nil {
		log.WarnContext(ctx, "millrace trace will not work for this mount", "error", err)
		return func() {}
	}
	f.socket = l.Addr().String()
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			conn, err := l.Accept()
			if err != nil {
				_ = wait.For(ctx, time.Second) // the process may be out of descriptors
				continue
			}
			to, refusal := f.admit(conn)
			if to == nil {
				_ = gob.NewEncoder(conn).Encode(refusal) // fits into the socket's buffer
				conn.Close()
				continue
			}
			running.Go(func() {
				defer f.remove(to)
				to.feed(ctx, conn)
			})
		}
	})
	return func() {
		cancel()
		l.Close()
		running.Wait()
	}
}

// admit adds a subscriber for a connection, or says why not.
func (f *subscribers) admit(conn net.Conn) (to *subscriber, refusal string) {
	if uid, ok := peercred.UID(conn); !ok || uid != 0 && uid != os.Geteuid() {
		return nil, "only root and the user who mounted it may trace a mount"
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.all) == maxSubscribers {
		return nil, fmt.Sprintf("%d traces of this mount are running already: end one of them", maxSubscribers)
	}
	to = &subscriber{queue: make(chan *Event, subscriberQueue)}
	f.all = append(f.all, to)
	f.count.Add(1)
	return to, ""
}

func (f *subscribers) remove(to *subscriber) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.all = slices.DeleteFunc(f.all, func(other *subscriber) bool { return other == to })
	f.count.Add(-1)
}

// feed sends events until ctx ends or the subscriber hangs up, and closes conn.
func (to *subscriber) feed(ctx context.Context, conn net.Conn) {
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		_, _ = conn.Read(make([]byte, 1)) // a subscriber sends nothing, so this waits for the end
	}()
	defer func() {
		conn.Close()
		<-gone
	}()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	out := bufio.NewWriter(conn)
	stream := gob.NewEncoder(out)
	for err := stream.Encode(""); err == nil; {
		if len(to.queue) == 0 && out.Flush() != nil {
			return
		}
		select {
		case shared := <-to.queue:
			e := *shared
			e.Lost = to.lost.Swap(0)
			err = stream.Encode(&e)
		case <-gone:
			return
		}
	}
}
