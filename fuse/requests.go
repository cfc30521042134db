package fuse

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
	"time"

	"millrace/fuse/internal/optrace"
	"millrace/internal/tracing"
)

// requests gives each request of the kernel that may take time its context.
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
type requests struct {
	life    context.Context //nolint:containedctx // of the mount; its end is the end of every request
	workers sync.WaitGroup
	wake    chan struct{}
	spans   optrace.Spans

	mu       sync.Mutex
	active   map[*request]struct{}
	watching bool // or about to
}

// doomedEvery is how often the requests under way are looked after.
const doomedEvery = 100 * time.Millisecond

// newRequests returns the requests of a mount that lives as long as ctx. run
// must be called once, and returns when ctx has ended.
func newRequests(ctx context.Context) *requests {
	return &requests{life: ctx, wake: make(chan struct{}, 1), active: make(map[*request]struct{})}
}

// begin makes a context of its own for what outlives a request.
func (r *requests) begin() (context.Context, context.CancelFunc) {
	return context.WithCancel(r.life)
}

// background runs f in a goroutine, until the mount ends.
func (r *requests) background(f func(context.Context)) { r.workers.Go(func() { f(r.life) }) }

// context returns the context of a request, whose end must be called.
func (r *requests) context(interrupt <-chan struct{}, pid uint32) *request {
	ctx, cancel := context.WithCancel(r.life)
	if span := r.spans.Of(interrupt); span != nil {
		ctx = tracing.With(ctx, span)
	}
	q := &request{Context: ctx, cancel: cancel, of: r, interrupt: interrupt, pid: pid}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.active[q] = struct{}{}
	if !r.watching {
		r.watching = true
		r.wake <- struct{}{} // has room: it is received before watching ends
	}
	return q
}

// run watches the requests until the mount ends.
func (r *requests) run() {
	ticker := time.NewTicker(doomedEvery)
	ticker.Stop()
	defer ticker.Stop()
	for {
		select {
		case <-r.life.Done():
			return
		case <-r.wake:
			ticker.Reset(doomedEvery)
		case <-ticker.C:
			if !r.look() {
				ticker.Stop()
			}
		}
	}
}

// look cancels the requests of processes that were killed. It reports false when there are
// no requests.
func (r *requests) look() bool {
	r.mu.Lock()
	active := slices.Collect(maps.Keys(r.active))
	r.watching = len(active) > 0
	r.mu.Unlock()
	for _, q := range active {
		select {
		case <-q.interrupt:
			if doomed(q.pid) {
				q.cancel()
			}
		default:
		}
	}
	return len(active) > 0
}

// request is a request of the kernel, with its context.
type request struct {
	context.Context //nolint:containedctx // the request is what it belongs to

	cancel    context.CancelFunc
	of        *requests
	interrupt <-chan struct{} // closed by the kernel's INTERRUPT
	pid       uint32
}

// end says that the request is over.
func (q *request) end() {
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

// handles are the open files or directories of a mount; the kernel bounds
// them by its limits on open descriptors.
type handles[T any] struct {
	mu   sync.Mutex
	last uint64
	open map[uint64]T
}

func (h *handles[T]) add(v T) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.open == nil {
		h.open = make(map[uint64]T)
	}
	h.last++
	h.open[h.last] = v
	return h.last
}

func (h *handles[T]) get(id uint64) (v T, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	v, ok = h.open[id]
	return v, ok
}

func (h *handles[T]) some(match func(T) bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, v := range h.open {
		if match(v) {
			return true
		}
	}
	return false
}

func (h *handles[T]) remove(id uint64) (v T, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	v, ok = h.open[id]
	delete(h.open, id)
	return v, ok
}

// drain removes and returns all.
func (h *handles[T]) drain() []T {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := make([]T, 0, len(h.open))
	for _, v := range h.open {
		all = append(all, v)
	}
	clear(h.open)
	return all
}

func (h *handles[T]) len() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.open)
}
