package blockio

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/internal/errs"
	"millrace/internal/latency"
)

type serverMetrics struct {
	connections prometheus.Gauge
	refused     prometheus.Counter
	broken      prometheus.Counter
	sentBytes   prometheus.Counter
	readBytes   prometheus.Counter
	requests    map[bool]map[op]prometheus.Counter // by failed

	readTimes  latency.Recorder
	readErrors atomic.Int64
}

func newServerMetrics(reg prometheus.Registerer) *serverMetrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Namespace: "millrace", Subsystem: "blockio", Name: name, Help: help})
	}
	m := &serverMetrics{
		connections: prometheus.NewGauge(prometheus.GaugeOpts{
			Namespace: "millrace", Subsystem: "blockio", Name: "connections", Help: "Data connections that are open.",
		}),
		refused:   counter("connections_refused_total", "Data connections refused because there were too many."),
		broken:    counter("connections_broken_total", "Data connections that ended by an error."),
		sentBytes: counter("sent_bytes_total", "Bytes sent on data connections, with frame headers."),
		readBytes: counter("read_bytes_total", "Bytes of files served to reads."),
		requests:  map[bool]map[op]prometheus.Counter{false: {}, true: {}},
	}
	requests := prometheus.NewCounterVec(prometheus.CounterOpts{
		Namespace: "millrace", Subsystem: "blockio", Name: "requests_total", Help: "Requests that were answered.",
	}, []string{"op", "outcome"})
	for failed, outcome := range map[bool]string{false: "ok", true: "error"} {
		for o := range opData {
			if name := o.name(); name != "" {
				m.requests[failed][o] = requests.WithLabelValues(name, outcome)
			}
		}
	}
	if reg != nil {
		reg.MustRegister(m.connections, m.refused, m.broken, m.sentBytes, m.readBytes, requests)
	}
	return m
}

func (m *serverMetrics) sent(n int64) { m.sentBytes.Add(float64(n)) }

// ended counts one request; ops that are not offered are not counted.
func (m *serverMetrics) ended(h *header, failed bool, bytes int64) {
	if c := m.requests[failed][h.Op]; c != nil {
		c.Inc()
	}
	if bytes > 0 && h.Op != opWrite {
		m.readBytes.Add(float64(bytes))
	}
}

// timeRead counts a request if it is a read for which a program waits. A file that has
// changed or is gone is no error of the server, nor is a reader that went away.
func (m *serverMetrics) timeRead(r *request, err error) {
	isRead := r.head.Op == opRead || r.head.Op == opReadV || r.head.Op == opOpenRead
	if !isRead || r.head.Priority != PriorityRead || r.read.CachedOnly || r.read.ReadThrough {
		return
	}
	if err == nil {
		m.readTimes.Observe(time.Since(r.started))
	} else if k := errs.KindOf(err); k != errs.Canceled && k != errs.Stale && k != errs.NotFound {
		m.readErrors.Add(1)
	}
}

// ReadStats returns how long the reads of programs took from their arrival to their answer,
// in the buckets of package latency, and how many failed.
func (s *Server) ReadStats() (times []int64, failed int64) {
	return s.metrics.readTimes.Counts(), s.metrics.readErrors.Load()
}
