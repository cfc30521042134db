package fuse

import (
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"millrace/internal/tracing"
)

// observer stands between the kernel and the file system. It measures every request, and
// describes those that somebody follows or that the tracer samples. A successful request
// that is not described allocates nothing here.
type observer struct {
	gofuse.RawFileSystem

	pathOf    func(node uint64) string
	spans     *requestSpans
	tracer    *tracing.Tracer // may be nil
	followers followers

	epoch    time.Time // time.Since reads one clock where time.Now reads two
	seconds  map[string]prometheus.Observer
	failures *prometheus.CounterVec
}

// TraceTo makes the mount begin traces of opens and reads. Call it before Run.
func (m *Mount) TraceTo(t *tracing.Tracer) { m.tracer = t }

// newObserver observes the requests to next, which serves the nodes of fs. It adds its
// metrics to those of fs.
func newObserver(next gofuse.RawFileSystem, fs *fsys, tracer *tracing.Tracer) *observer {
	seconds := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "millrace_fuse_operation_seconds", Help: "Time that the mount took for requests of the kernel, by operation.",
		Buckets: []float64{.0001, .0005, .002, .01, .05, .25, 1, 5, 30},
	}, []string{"op"})
	o := &observer{
		RawFileSystem: next, pathOf: fs.pathOfNode, spans: &fs.req.spans, tracer: tracer,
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
	fs.metrics.all = append(fs.metrics.all, seconds, o.failures)
	return o
}

// pathOfNode returns the path of a node in the namespace, or "?" if it is not known.
func (f *fsys) pathOfNode(id uint64) string {
	if n := f.table.get(id); n != nil {
		return n.path()
	}
	return "?"
}

// observation is one request on its way through the observer.
type observation struct {
	of      *observer
	seconds prometheus.Observer
	began   time.Duration // since the epoch

	// These are set only if the request is described.
	event  *Event
	span   *tracing.Span
	cancel <-chan struct{}
}

// begin starts to observe a request about a node, or about a name in it.
func (o *observer) begin(op string, cancel <-chan struct{}, in *gofuse.InHeader, name string) observation {
	v := observation{of: o, seconds: o.seconds[op], began: time.Since(o.epoch)}
	reads := op == "open" || op == "read"
	var trace uint64
	if reads {
		trace = o.tracer.Sample()
	}
	if trace == 0 && !o.followers.present() {
		return v
	}
	v.event = &Event{Time: time.Now(), Op: op, Path: o.pathOf(in.NodeId), PID: in.Pid, UID: in.Uid}
	if name != "" {
		v.event.Path = join(v.event.Path, name)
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
	v.of.followers.publish(v.event)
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

// requestSpans carries spans from the observer to the contexts of requests. The methods of
// a file system take no context, but each request under way has its own cancel channel.
type requestSpans struct {
	count    atomic.Int32
	byCancel sync.Map
}

func (s *requestSpans) add(cancel <-chan struct{}, span *tracing.Span) {
	s.count.Add(1)
	s.byCancel.Store(cancel, span)
}

func (s *requestSpans) remove(cancel <-chan struct{}) {
	s.byCancel.Delete(cancel)
	s.count.Add(-1)
}

// of returns the span of a request, or nil.
func (s *requestSpans) of(cancel <-chan struct{}) *tracing.Span {
	if s.count.Load() == 0 {
		return nil
	}
	v, _ := s.byCancel.Load(cancel)
	span, _ := v.(*tracing.Span)
	return span
}
