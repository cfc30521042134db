// Package logging owns the log of a process: its format, a level that can change while the
// process runs, the counting of repeats, and a copy of the latest lines for bug reports.
//
// Invariants:
//   - A record at or above the level is either printed or counted. Counts are printed within
//     30 seconds, or by Close.
//   - At the level debug, every record is printed.
//   - The memory for repeats and for the latest lines is bounded.
package logging

import (
	"context"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// The formats of a log.
const (
	Text = "text"
	JSON = "json"
)

// Log is the log of a process. It is safe for concurrent use.
type Log struct {
	logger  *slog.Logger
	level   slog.LevelVar
	repeats repeats
	recent  recent

	warnings, errors atomic.Int64

	mu      sync.Mutex
	lasting slog.Level  // the level that holds when a temporary one has ended
	back    *time.Timer // ends a temporary level; nil without one
	until   time.Time
}

// New returns a log that writes to w in the format Text or JSON.
func New(w io.Writer, format string, level slog.Level) *Log {
	l := &Log{lasting: level}
	l.level.Set(level)
	w = io.MultiWriter(&l.recent, w)
	var out slog.Handler = slog.NewTextHandler(w, nil)
	if format == JSON {
		out = slog.NewJSONHandler(w, nil)
	}
	l.logger = slog.New(&handler{log: l, out: out})
	return l
}

// Logger returns what writes to the log.
func (l *Log) Logger() *slog.Logger { return l.logger }

// Recent returns the latest lines: up to a MiB of them.
func (l *Log) Recent() []byte { return l.recent.lines() }

// Level returns the lowest level that is logged and, if that is temporary, when it ends.
func (l *Log) Level() (level slog.Level, until time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.level.Level(), l.until
}

// SetLevel changes the level: for the given time, or for good if that is 0.
func (l *Log) SetLevel(level slog.Level, period time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopTimer()
	l.level.Set(level)
	if period <= 0 {
		l.lasting = level
		return
	}
	var back *time.Timer
	back = time.AfterFunc(period, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.back == back {
			l.stopTimer()
			l.level.Set(l.lasting)
		}
	})
	l.back, l.until = back, time.Now().Add(period)
}

func (l *Log) stopTimer() {
	if l.back != nil {
		l.back.Stop()
	}
	l.back, l.until = nil, time.Time{}
}

// Close prints the counts of repeats that are still due.
func (l *Log) Close() {
	l.repeats.flush()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopTimer()
}

// Collector returns the metric that counts warnings and errors.
func (l *Log) Collector() prometheus.Collector {
	desc := prometheus.NewDesc("millrace_log_messages_total", "Warnings and errors that this process logged, repeats included.", []string{"level"}, nil)
	return prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		out <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(l.warnings.Load()), "warn")
		out <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(l.errors.Load()), "error")
	})
}

// handler passes on the records that are not repeats.
type handler struct {
	log   *Log
	out   slog.Handler
	scope string // the attributes and groups that out adds to each record
}

func (h *handler) Enabled(_ context.Context, level slog.Level) bool {
	return level >= h.log.level.Level()
}

func (h *handler) Handle(ctx context.Context, r slog.Record) error {
	switch {
	case r.Level >= slog.LevelError:
		h.log.errors.Add(1)
	case r.Level >= slog.LevelWarn:
		h.log.warnings.Add(1)
	}
	if !h.Enabled(ctx, slog.LevelDebug) && h.log.repeats.hold(h, r) {
		return nil
	}
	return h.out.Handle(ctx, r)
}

func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	scope := []string{h.scope}
	for _, a := range attrs {
		scope = append(scope, a.String())
	}
	return &handler{log: h.log, out: h.out.WithAttrs(attrs), scope: strings.Join(scope, "\x00")}
}

func (h *handler) WithGroup(name string) slog.Handler {
	return &handler{log: h.log, out: h.out.WithGroup(name), scope: h.scope + "\x00" + name}
}
