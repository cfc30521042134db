// Package optrace observes the requests of the kernel to a mount. It records their latency and
// errors as metrics, begins sampled traces of opens and reads, and streams events to
// `millrace trace`.
//
// Invariants:
//   - A successful request that is neither sampled nor subscribed to allocates nothing here.
//   - A slow subscriber loses events, and is told how many. It never delays a request.
//   - Only root and the user of the mount's process may subscribe.
package optrace

import (
	"context"
	"fmt"
	"log/slog"
	"path"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"millrace/internal/tracing"
)

// Observer stands between the kernel and a file system.
type Observer struct {
	gofuse.RawFileSystem

	pathOf      func(node uint64) string
	spans       *Spans
	tracer      *tracing.Tracer // may be nil
	subscribers subscribers

	epoch    time.Time // time.Since reads one clock where time.Now reads two
	latency  *prometheus.HistogramVec
	seconds  map[string]prometheus.Observer // of latency, by operation
	failures *prometheus.CounterVec
}

// New observes the requests to next. pathOf names a node in events, and spans gets the spans of
// the requests in progress. tracer may be nil.
func New(next gofuse.RawFileSystem, pathOf func(node uint64) string, spans *Spans, tracer *tracing.Tracer) *Observer {
	seconds := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "millrace_fuse_operation_seconds", Help: "Time that the mount took for requests of the kernel, by operation.",
		Buckets: []float64{.0001, .0005, .002, .01, .05, .25, 1, 5, 30},
	}, []string{"op"})
	o := &Observer{
		RawFileSystem: next, pathOf: pathOf, spans: spans, tracer: tracer, latency: seconds,
		epoch: time.Now(), seconds: map[string]prometheus.Observer{},
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "millrace_fuse_errors_total", Help: "Requests of the kernel that were answered with an error, by errno.",
		}, []string{"errno"}),
	}
	for _, op := range Operations() {
		o.seconds[op] = seconds.WithLabelValues(op)
	}
	// An alert sees the first error only if the counter was 0 before.
	for _, errno := range []string{"EIO", "ENOSPC"} {
		o.failures.WithLabelValues(errno)
	}
	return o
}

// Collectors returns the observer's metrics.
func (o *Observer) Collectors() []prometheus.Collector {
	return []prometheus.Collector{o.latency, o.failures}
}

// Serve accepts subscribers until stop is called. Call it before the first request.
func (o *Observer) Serve(ctx context.Context, log *slog.Logger) (stop func()) {
	return o.subscribers.serve(ctx, log)
}

// observation is one request on its way through the observer.
type observation struct {
	of      *Observer
	seconds prometheus.Observer
	began   time.Duration // since the epoch

	// These are set only if the request is described.
	event  *Event
	span   *tracing.Span
	cancel <-chan struct{}
}

// begin starts to observe a request about a node, or about a name in it.
func (o *Observer) begin(op string, cancel <-chan struct{}, in *gofuse.InHeader, name string) observation {
	v := observation{of: o, seconds: o.seconds[op], began: time.Since(o.epoch)}
	reads := op == "open" || op == "read"
	var trace uint64
	if reads {
		trace = o.tracer.Sample()
	}
	if trace == 0 && !o.subscribers.present() {
		return v
	}
	v.event = &Event{Time: time.Now(), Op: op, Path: o.pathOf(in.NodeId), PID: in.Pid, UID: in.Uid}
	if name != "" {
		v.event.Path = path.Join(v.event.Path, name)
	}
	if trace != 0 {
		v.event.TraceID = fmt.Sprintf("%032x", trace)
	}
	if reads {
		v.span, v.cancel = o.tracer.Begin(tracing.ID{Trace: trace}, "mount "+op, tracing.Server), cancel
		o.spans.add(cancel, v.span)
	}
	return v
}

// bytes notes which bytes of the file the request was about.
func (v *observation) bytes(offset uint64, length int64) {
	if v.event != nil {
		v.event.Offset, v.event.Length = int64(offset), length
	}
}

// end finishes the observation, and returns status.
func (v *observation) end(status gofuse.Status) gofuse.Status {
	took := time.Since(v.of.epoch) - v.began
	v.seconds.Observe(took.Seconds())
	errno := ""
	if status != gofuse.OK {
		errno = unix.ErrnoName(syscall.Errno(status))
		v.of.failures.WithLabelValues(errno).Inc()
	}
	if v.event == nil {
		return status
	}
	v.event.Took, v.event.Errno = took, errno
	if v.span != nil {
		v.endSpan(status)
	}
	v.of.subscribers.publish(v.event)
	return status
}

func (v *observation) endSpan(status gofuse.Status) {
	v.of.spans.remove(v.cancel)
	e := v.event
	from, worker := v.span.Sources()
	e.Source, e.Worker = from.String(), worker
	v.span.SetRange(e.Path, e.Offset, e.Length)
	v.span.SetText("millrace.source", e.Source)
	v.span.SetInt("millrace.reader_pid", int64(e.PID))
	var err error
	if status != gofuse.OK {
		err = syscall.Errno(status)
	}
	v.span.End(err)
}

// Spans carries spans from the observer to the contexts of requests. The methods of
// a file system take no context, but each request under way has its own cancel channel.
type Spans struct {
	count    atomic.Int32
	byCancel sync.Map
}

func (s *Spans) add(cancel <-chan struct{}, span *tracing.Span) {
	s.count.Add(1)
	s.byCancel.Store(cancel, span)
}

func (s *Spans) remove(cancel <-chan struct{}) {
	s.byCancel.Delete(cancel)
	s.count.Add(-1)
}

// Of returns the span of a request, or nil.
func (s *Spans) Of(cancel <-chan struct{}) *tracing.Span {
	if s.count.Load() == 0 {
		return nil
	}
	v, _ := s.byCancel.Load(cancel)
	span, _ := v.(*tracing.Span)
	return span
}
