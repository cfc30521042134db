package writes

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/internal/errs"
)

type metrics struct {
	written, ok, conflict, failed atomic.Int64

	seconds prometheus.Histogram
}

func newMetrics(s *Service, capacity int64, reg prometheus.Registerer) (*metrics, error) {
	m := &metrics{
		seconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "millrace_worker_commit_seconds", Help: "How long closes and fsyncs took.", Buckets: prometheus.ExponentialBuckets(0.002, 4, 9),
		}),
	}
	counter := func(name, help string, labels prometheus.Labels, v *atomic.Int64) error {
		return reg.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help, ConstLabels: labels}, func() float64 { return float64(v.Load()) }))
	}
	commits := func(result string, v *atomic.Int64) error {
		const help = "Closes and fsyncs of written files: stored, refused since the file had changed, or failed. A failed write counts as failed too."
		return counter("millrace_worker_commits_total", help, prometheus.Labels{"result": result}, v)
	}
	gauge := func(name, help string, value func() int64) error {
		return reg.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(value()) }))
	}
	return m, errors.Join(
		commits("ok", &m.ok), commits("conflict", &m.conflict), commits("failed", &m.failed), reg.Register(m.seconds),
		counter("millrace_worker_written_bytes_total", "Bytes received from writers in all modes, or stored by copy jobs.", nil, &m.written),
		gauge("millrace_worker_drafts", "Files that are being written.", func() int64 { return int64(len(s.all())) }),
		gauge("millrace_worker_draft_bytes", "Disk space taken by the files that are being written.", s.disk.Used),
		gauge("millrace_worker_recovery_files", "Files that could not be stored, and are kept in the recovery directory.", s.RecoveryFiles),
		gauge("millrace_worker_recovery_bytes", "Disk space taken by the files of the recovery directory.", func() int64 { _, n := s.recovery.usage(); return n }),
		reg.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "millrace_worker_recovery_lost_total", Help: "Files that could not be stored, and then could not be kept, expired or were evicted.",
		}, func() float64 { return float64(s.recovery.lost.Load()) })),
		gauge("millrace_worker_draft_capacity_bytes", "Disk space that the files being written may take.", func() int64 { return capacity }),
	)
}

func (m *metrics) committed(err error, took time.Duration) {
	m.seconds.Observe(took.Seconds())
	switch {
	case err == nil:
		m.ok.Add(1)
	case errors.Is(err, errs.Stale):
		m.conflict.Add(1)
	case errors.Is(err, errDiscarded): // its writer has changed its mind
	default:
		m.failed.Add(1)
	}
}

// CountWritten enters bytes that were written past this service: to a tree, or by a copy job.
func (s *Service) CountWritten(n int64) { s.metrics.written.Add(n) }

// CountCommit enters how such a file has ended.
func (s *Service) CountCommit(err error, took time.Duration) { s.metrics.committed(err, took) }

// CountFailure enters a write that has failed before its commit.
func (s *Service) CountFailure() { s.metrics.failed.Add(1) }

// Totals returns the bytes that were received from writers, and how many commits were
// stored and how many failed.
func (s *Service) Totals() (written, stored, failed int64) {
	return s.metrics.written.Load(), s.metrics.ok.Load(), s.metrics.failed.Load()
}
