package s3

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics are what the gateway counts.
type metrics struct {
	requests *prometheus.CounterVec
	lent     prometheus.Counter
	copied   prometheus.Counter
	received prometheus.Counter
	inFlight prometheus.Gauge
}

func newMetrics(reg prometheus.Registerer, plain func() []string, uploads *uploads) (*metrics, error) {
	sent := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "millrace_gateway_s3_sent_bytes_total",
		Help: "Bytes of objects that were sent, by whether they left a local file without being copied (lent or copied).",
	}, []string{"how"})
	m := &metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "millrace_gateway_s3_requests_total",
			Help: "Answered requests, by operation and HTTP status.",
		}, []string{"operation", "status"}),
		lent:   sent.WithLabelValues("lent"),
		copied: sent.WithLabelValues("copied"),
		received: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "millrace_gateway_s3_received_bytes_total",
			Help: "Bytes in the bodies of requests that write.",
		}),
		inFlight: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "millrace_gateway_s3_requests_in_flight",
			Help: "Requests that are being answered.",
		}),
	}
	if reg == nil {
		return m, nil
	}
	open := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "millrace_gateway_s3_uploads", Help: "Multipart uploads that are open.",
	}, func() float64 { return float64(len(uploads.all())) })
	for _, c := range []prometheus.Collector{m.requests, sent, m.received, open, m.inFlight, plainHosts(plain)} {
		if err := reg.Register(c); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// plainHosts names the hosts that would be refused if security were required.
type plainHosts func() []string

func (plainHosts) desc() *prometheus.Desc {
	return prometheus.NewDesc("millrace_gateway_plain_host", "1 for each host that was lately served without TLS though security is on.", []string{"host"}, nil)
}

func (p plainHosts) Describe(out chan<- *prometheus.Desc) { out <- p.desc() }

func (p plainHosts) Collect(out chan<- prometheus.Metric) {
	for _, host := range p() {
		out <- prometheus.MustNewConstMetric(p.desc(), prometheus.GaugeValue, 1, host)
	}
}

// count counts an answered request.
func (m *metrics) count(c *call) {
	m.requests.WithLabelValues(string(c.op), strconv.Itoa(c.status)).Inc()
	m.received.Add(float64(c.received))
	m.lent.Add(float64(c.sent.Lent))
	m.copied.Add(float64(c.sent.Copied))
}
