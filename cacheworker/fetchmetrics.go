package cacheworker

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/mounttable"
	"millrace/internal/errs"
	"millrace/internal/tracing"
	"millrace/ufs"
)

// fetchTimes tell an operator whether the under-store or the worker's own limits make
// misses slow.
type fetchTimes struct {
	queued, firstByte prometheus.Histogram
}

func newFetchTimes() fetchTimes {
	histogram := func(name, help string) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "millrace_worker_" + name, Help: help,
			Buckets: []float64{.001, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10, 30},
		})
	}
	return fetchTimes{
		queued:    histogram("fetch_queue_seconds", "Time that fetches for waiting readers were held back by fetch_concurrency or max_inflight_bytes."),
		firstByte: histogram("ufs_first_byte_seconds", "Time until an under-store delivered the first byte of a read, retries included."),
	}
}

// register adds the fetcher's metrics to reg.
func (f *fetcher) register(reg prometheus.Registerer) error {
	g := f.sem
	gauge := func(name, help string, value func() int64) error {
		return reg.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "millrace_worker_" + name, Help: help}, func() float64 {
			return float64(value())
		}))
	}
	return errs.Wrap(errors.Join(
		reg.Register(f.times.queued), reg.Register(f.times.firstByte),
		gauge("fetches_queued", "Fetches that fetch_concurrency or max_inflight_bytes holds back.", func() int64 { return int64(g.Queued()) }),
		gauge("inflight_bytes", "Bytes of the fetches that are under way.", g.InFlight),
		gauge("inflight_limit_bytes", "The setting max_inflight_bytes. One under-store gets three quarters of it.", g.Size),
	), "register worker metrics", "")
}

// readStore reads e from the under-store, measures that, and notes it in origin.
func (f *fetcher) readStore(ctx context.Context, m *mounttable.Mount, t *block.Ticket, e block.Extent, origin *tracing.Origin) (io.ReadCloser, error) {
	origin.Add(tracing.UnderStore)
	span := tracing.From(ctx).Child("under-store read", tracing.Client)
	span.SetRange(t.Path, e.Offset, e.Length)
	asked := time.Now()
	body, err := m.Store.Read(ctx, ufs.Object{Path: t.Path, Tag: t.Tag, Length: t.Length}, e)
	if err != nil {
		span.End(err)
		return nil, err
	}
	return &timedBody{body: body, asked: asked, timer: f, span: span}, nil
}

// timedBody is an under-store's answer whose first byte and end are measured.
type timedBody struct {
	body  io.ReadCloser
	asked time.Time
	timer *fetcher // nil once the first byte has come
	span  *tracing.Span
	err   error
}

func (b *timedBody) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	if n > 0 && b.timer != nil {
		took := time.Since(b.asked)
		b.timer.times.firstByte.Observe(took.Seconds())
		b.timer.counters.ufsFirstByte.Observe(took)
		b.timer = nil
		b.span.SetInt("millrace.first_byte_us", took.Microseconds())
	}
	if err != nil && !errors.Is(err, io.EOF) {
		b.err = err
	}
	return n, err
}

func (b *timedBody) Close() error {
	b.span.End(b.err)
	return b.body.Close()
}

// explain makes the flight a source of the read that ctx traces, unless that only reads ahead.
func (fl *flight) explain(ctx context.Context, u admit.Priority) {
	if u != admit.ReadAhead {
		tracing.From(ctx).Join(&fl.origin)
	}
}
