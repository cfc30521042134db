package openfile

import "github.com/prometheus/client_golang/prometheus"

// metrics are what a mount counts of its open files.
type metrics struct {
	readBytes    prometheus.Counter
	writtenBytes prometheus.Counter
	passed       prometheus.Counter
	copied       map[Reason]prometheus.Counter // constant
	all          []prometheus.Collector

	passedBytes prometheus.Counter
	outdated    prometheus.Counter
}

func newMetrics() *metrics {
	opens := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "millrace_fuse_opens_total",
		Help: "Opened files, by how they are read (passthrough or copy) and why so.",
	}, []string{"mode", "reason"})
	m := &metrics{
		readBytes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "millrace_fuse_read_bytes_total",
			Help: "File bytes given to the kernel; it does not tell what it reads by passthrough.",
		}),
		writtenBytes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "millrace_fuse_written_bytes_total",
			Help: "File bytes that programs wrote, committed or not.",
		}),
		passed: opens.WithLabelValues("passthrough", string(PassedOn)),
		copied: make(map[Reason]prometheus.Counter),
	}
	for _, r := range reasons() {
		m.copied[r] = opens.WithLabelValues("copy", string(r))
	}
	m.passedBytes = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "millrace_fuse_passthrough_opened_bytes_total",
		Help: "Sizes of the files opened for passthrough. The kernel does not tell how much of them it reads.",
	})
	m.outdated = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "millrace_fuse_passthrough_outdated_total",
		Help: "Files that were edited while programs had them open by passthrough, and so kept the old version.",
	})
	m.all = []prometheus.Collector{m.readBytes, m.writtenBytes, m.passedBytes, m.outdated, opens}
	return m
}

// Collectors returns the table's metrics.
func (t *Table) Collectors() []prometheus.Collector { return t.metrics.all }

// CountOpen counts a file that was opened for reading.
func (t *Table) CountOpen(passthrough bool, why Reason) {
	if t.client.CountOpen(passthrough); passthrough {
		t.metrics.passed.Inc()
	} else {
		t.metrics.copied[why].Inc()
	}
}

// CountOutdated counts a file whose readers by passthrough miss an edit.
func (t *Table) CountOutdated() { t.metrics.outdated.Inc() }
