package fuse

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
	maxFollowers  = 8
	followerQueue = 8192 // events
)

// followers are the mount's side of Follow. A slow follower loses events, and never makes
// a request wait.
type followers struct {
	socket string // set before the first request; empty if there is none
	count  atomic.Int32

	mu  sync.RWMutex
	all []*follower
}

type follower struct {
	queue chan *Event
	lost  atomic.Int64
}

// present reports whether anybody follows.
func (f *followers) present() bool { return f.count.Load() > 0 }

// publish sends an event to all followers. It must not be changed afterwards.
func (f *followers) publish(e *Event) {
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

// serve accepts followers until stop is called, which waits for their connections to end.
func (f *followers) serve(ctx context.Context, log *slog.Logger) (stop func()) {
	l, err := new(net.ListenConfig).Listen(ctx, "unix", followPrefix+rand.Text())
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

// admit adds a follower for a connection, or says why not.
func (f *followers) admit(conn net.Conn) (to *follower, refusal string) {
	if uid, ok := peercred.UID(conn); !ok || uid != 0 && uid != os.Geteuid() {
		return nil, "only root and the user who mounted it may trace a mount"
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.all) == maxFollowers {
		return nil, fmt.Sprintf("%d traces of this mount are running already: end one of them", maxFollowers)
	}
	to = &follower{queue: make(chan *Event, followerQueue)}
	f.all = append(f.all, to)
	f.count.Add(1)
	return to, ""
}

func (f *followers) remove(to *follower) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.all = slices.DeleteFunc(f.all, func(other *follower) bool { return other == to })
	f.count.Add(-1)
}

// feed sends events until ctx ends or the follower hangs up, and closes conn.
func (to *follower) feed(ctx context.Context, conn net.Conn) {
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		_, _ = conn.Read(make([]byte, 1)) // a follower sends nothing, so this waits for the end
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
