package local

import (
	"github.com/prometheus/client_golang/prometheus"
)

// metrics count what the gateway does. They work without a registerer too.
type metrics struct {
	requests    *prometheus.CounterVec
	items       prometheus.Counter
	bytes       prometheus.Counter
	written     prometheus.Counter
	descriptors prometheus.Counter
	openWrites  prometheus.Gauge
	unregister  func()
}

func newMetrics(reg prometheus.Registerer, s *Server) (*metrics, error) {
	const prefix = "millrace_gateway_local_"
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: prefix + name, Help: help})
	}
	m := &metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: prefix + "requests_total", Help: "Requests of programs at the local socket, by what they ask for.",
		}, []string{"op"}),
		items:       counter("items_total", "Files and parts of files that were answered at the local socket."),
		bytes:       counter("bytes_total", "Bytes of files that were answered at the local socket, without those that programs read by descriptors."),
		written:     counter("written_bytes_total", "Bytes of files that programs wrote at the local socket."),
		descriptors: counter("descriptors_total", "Descriptors of cached files that were passed at the local socket."),
		openWrites: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: prefix + "open_writes", Help: "Files that programs have open for writing at the local socket.",
		}),
		unregister: func() {},
	}
	if reg == nil {
		return m, nil
	}
	connections := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: prefix + "connections", Help: "Connections of programs at the local socket.",
	}, func() float64 {
		s.mu.Lock()
		defer s.mu.Unlock()
		return float64(s.conns)
	})
	var done []prometheus.Collector
	m.unregister = func() {
		for _, c := range done {
			reg.Unregister(c)
		}
	}
	for _, c := range []prometheus.Collector{m.requests, m.items, m.bytes, m.written, m.descriptors, m.openWrites, connections} {
		if err := reg.Register(c); err != nil {
			m.unregister()
			return nil, err
		}
		done = append(done, c)
	}
	return m, nil
}
