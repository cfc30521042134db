package writes

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/internal/errs"
)

type metrics struct {
	written              prometheus.Counter
	ok, conflict, failed prometheus.Counter
	seconds              prometheus.Histogram
}

func newMetrics(s *Service, capacity int64, reg prometheus.Registerer) (*metrics, error) {
	commits := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "millrace_worker_commits_total", Help: "Closes and fsyncs of written files: stored, refused since the file had changed, or failed.",
	}, []string{"result"})
	m := &metrics{
		ok: commits.WithLabelValues("ok"), conflict: commits.WithLabelValues("conflict"), failed: commits.WithLabelValues("failed"),
		written: prometheus.NewCounter(prometheus.CounterOpts{Name: "millrace_worker_written_bytes_total", Help: "Bytes received from writers."}),
		seconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "millrace_worker_commit_seconds", Help: "How long closes and fsyncs took.", Buckets: prometheus.ExponentialBuckets(0.002, 4, 9),
		}),
	}
	gauge := func(name, help string, value func() int64) error {
		return reg.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(value()) }))
	}
	return m, errors.Join(
		reg.Register(commits), reg.Register(m.written), reg.Register(m.seconds),
		gauge("millrace_worker_drafts", "Files that are being written.", func() int64 { return int64(len(s.all())) }),
		gauge("millrace_worker_draft_bytes", "Room that the files take which are being written.", s.disk.Used),
		gauge("millrace_worker_recovery_files", "Files that could not be stored, and are kept in the recovery directory.", s.RecoveryFiles),
		gauge("millrace_worker_recovery_bytes", "Room that the files of the recovery directory take.", func() int64 { _, n := s.recovery.usage(); return n }),
		reg.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "millrace_worker_recovery_lost_total", Help: "Files that could not be stored, and then could not be kept, expired or were evicted.",
		}, func() float64 { return float64(s.recovery.lost.Load()) })),
		gauge("millrace_worker_draft_capacity_bytes", "Room for the files that are being written.", func() int64 { return capacity }),
	)
}

func (m *metrics) committed(err error, took time.Duration) {
	m.seconds.Observe(took.Seconds())
	switch {
	case err == nil:
		m.ok.Inc()
	case errors.Is(err, errs.Stale):
		m.conflict.Inc()
	case errors.Is(err, errDiscarded): // its writer has changed its mind
	default:
		m.failed.Inc()
	}
}
