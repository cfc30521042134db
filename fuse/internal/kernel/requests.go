package kernel

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"millrace/fuse/internal/optrace"
	"millrace/internal/tracing"
)

// Requests gives each request of the kernel that may take time its context.
//
// The kernel interrupts a request when its process gets any signal, also one
// that the program handles, and does not say which. Answering EINTR then
// would surprise programs (a read of a regular file is not expected to fail
// on SIGCHLD or a timer) and kill those that map files (an interrupted page
// fault is SIGBUS). So an interrupted request goes on until the process is
// about to die, as NFS does.
//
// One goroutine watches the requests that take longer than a moment, so
// that none needs a goroutine of its own.
type Requests struct {
	Life    context.Context //nolint:containedctx // of the mount; its end is the end of every request
	values  context.Context //nolint:containedctx // Life without its end, which Run passes on to the active requests
	Workers sync.WaitGroup
	Gate    Gate
	wake    chan struct{}
	Spans   optrace.Spans

	mu       sync.Mutex
	active   map[*Request]struct{}
	watching bool // or about to
}

// WatchInterval is how often the requests under way are looked after.
const WatchInterval = 100 * time.Millisecond

// abandonedLooks is after how many of those the read-ahead of a dead process is given up, which nothing interrupts.
const abandonedLooks = 1000

// NewRequests returns the requests of a mount that lives as long as ctx. Run
// must be called once, and returns when ctx has ended.
func NewRequests(ctx context.Context) *Requests {
	return &Requests{Life: ctx, values: context.WithoutCancel(ctx), wake: make(chan struct{}, 1), active: make(map[*Request]struct{})}
}

// Begin makes a context of its own for what outlives a request.
func (r *Requests) Begin() (context.Context, context.CancelFunc) {
	return context.WithCancel(r.Life)
}

// Background runs f in a goroutine, until the mount ends.
func (r *Requests) Background(f func(context.Context)) { r.Workers.Go(func() { f(r.Life) }) }

// FollowUp runs f in a goroutine, as a part of work that has entered the Gate.
func (r *Requests) FollowUp(f func()) {
	r.Gate.Extend()
	r.Workers.Go(func() {
		defer r.Gate.Leave()
		f()
	})
}

// Context returns the context of a request, whose End must be called.
func (r *Requests) Context(interrupt <-chan struct{}, pid uint32) *Request {
	ctx, cancel := context.WithCancel(r.values)
	if span := r.Spans.Of(interrupt); span != nil {
		ctx = tracing.With(ctx, span)
	}
	q := &Request{Context: ctx, cancel: cancel, of: r, interrupt: interrupt, pid: pid}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.active[q] = struct{}{}; r.Life.Err() != nil {
		cancel()
	}
	if !r.watching {
		r.watching = true
		r.wake <- struct{}{} // has room: it is received before watching ends
	}
	return q
}

// Run watches the requests until the mount ends.
func (r *Requests) Run() {
	ticker := time.NewTicker(WatchInterval)
	ticker.Stop()
	defer ticker.Stop()
	for {
		select {
		case <-r.Life.Done():
			r.mu.Lock()
			for q := range r.active {
				q.cancel()
			}
			r.mu.Unlock()
			return
		case <-r.wake:
			ticker.Reset(WatchInterval)
		case <-ticker.C:
			if !r.look() {
				ticker.Stop()
			}
		}
	}
}

// look cancels the requests that are overdue, or of processes that were killed. It reports false when there are
// no requests.
func (r *Requests) look() bool {
	r.mu.Lock()
	active := slices.Collect(maps.Keys(r.active))
	r.watching = len(active) > 0
	r.mu.Unlock()
	for _, q := range active {
		if q.looks++; q.isOverdue() || IsKilled(q.interrupt, q.pid) || q.looks%abandonedLooks == 0 && doomed(q.pid) {
			q.cancel()
		}
	}
	return len(active) > 0
}

// Request is a request of the kernel, with its context.
type Request struct {
	context.Context //nolint:containedctx // the request is what it belongs to

	cancel    context.CancelFunc
	of        *Requests
	interrupt <-chan struct{} // closed by the kernel's INTERRUPT
	pid       uint32
	looks     int
	due       atomic.Pointer[time.Time]
}

// CancelAfter has the request canceled if it takes d from now on; 0 takes that back. It needs no timer, and is
// late by up to WatchInterval.
func (q *Request) CancelAfter(d time.Duration) {
	if d == 0 {
		q.due.Store(nil)
	} else {
		q.due.Store(new(time.Now().Add(d)))
	}
}

func (q *Request) isOverdue() bool {
	due := q.due.Load()
	return due != nil && !time.Now().Before(*due)
}

// End says that the request is over.
func (q *Request) End() {
	q.cancel()
	q.of.mu.Lock()
	defer q.of.mu.Unlock()
	delete(q.of.active, q)
}

// doomed reports whether a thread is gone or has been sent SIGKILL, which is
// what every fatal signal becomes. 0 is a process that this one cannot see.
func doomed(pid uint32) bool {
	if pid == 0 {
		return false
	}
	status, err := os.ReadFile("/proc/" + strconv.FormatUint(uint64(pid), 10) + "/status")
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	return statusDoomed(status)
}

const sigkillBit = 1 << 8 // signal 9

func statusDoomed(status []byte) bool {
	for s := bufio.NewScanner(bytes.NewReader(status)); s.Scan(); {
		name, value, _ := strings.Cut(s.Text(), ":")
		value = strings.TrimSpace(value)
		switch name {
		case "State":
			if strings.HasPrefix(value, "Z") || strings.HasPrefix(value, "X") {
				return true
			}
		case "SigPnd", "ShdPnd":
			if set, err := strconv.ParseUint(value, 16, 64); err == nil && set&sigkillBit != 0 {
				return true
			}
		}
	}
	return false
}
