package metrics

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/internal/rpcconn"
)

// Calls counts the gRPC calls that reach a master.
type Calls struct{ total *prometheus.CounterVec }

// NewCalls returns counters at zero.
func NewCalls() Calls {
	return Calls{prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "millrace_master_calls_total", Help: "gRPC calls to this master, by method and transport.",
	}, []string{"method", "transport"})}
}

// Count is an rpcconn.ServerConfig.Count.
func (c Calls) Count(method string, by rpcconn.Transport) {
	c.total.WithLabelValues(strings.TrimPrefix(method, "/millrace.v2."), string(by)).Inc()
}
