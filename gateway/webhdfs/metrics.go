package webhdfs

import (
	"errors"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	requests               *prometheus.CounterVec
	lent, copied, received prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) (*metrics, error) {
	sent := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "millrace_gateway_webhdfs_sent_bytes_total",
		Help: "Bytes of files that were sent, by whether they left a local file without being copied (lent or copied).",
	}, []string{"how"})
	m := &metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "millrace_gateway_webhdfs_requests_total", Help: "Answered requests, by operation and HTTP status.",
		}, []string{"operation", "status"}),
		lent: sent.WithLabelValues("lent"), copied: sent.WithLabelValues("copied"),
		received: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "millrace_gateway_webhdfs_received_bytes_total", Help: "Bytes in the bodies of requests that write.",
		}),
	}
	return m, errors.Join(reg.Register(m.requests), reg.Register(sent), reg.Register(m.received))
}

func (m *metrics) count(c *call) {
	m.requests.WithLabelValues(c.op, strconv.Itoa(c.status)).Inc()
	m.lent.Add(float64(c.sent.Lent))
	m.copied.Add(float64(c.sent.Copied))
	m.received.Add(float64(c.received))
}
