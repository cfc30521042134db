package cacheworker

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/ufs"
)

const (
	// maxUFSErrors bounds the under-stores that one heartbeat names, and maxReason
	// what it says of each, in bytes.
	maxUFSErrors = 100
	maxReason    = 1 << 10
	// maxChecks bounds the under-stores that are probed at a time.
	maxChecks = 8
	// checkTimeout bounds one check, with the time that it takes to get keys. It is
	// less than the masters wait for all of them.
	checkTimeout = 15 * time.Second
)

// ufsErrors returns the under-stores that are failing for this worker.
func (w *Worker) ufsErrors() (list []*api.UFSTrouble) {
	for _, h := range w.watch.Health() {
		if h.Trouble != nil && len(list) < maxUFSErrors {
			list = append(list, ufsErrorProto(h.Mount, h.Trouble, h.Since))
		}
	}
	return list
}

func ufsErrorProto(mount uint64, err error, since time.Time) *api.UFSTrouble {
	reason := err.Error()
	reason = strings.ToValidUTF8(reason[:min(len(reason), maxReason)], "")
	return &api.UFSTrouble{MountId: mount, Kind: uint32(errs.KindOf(err)), Reason: reason, SinceMs: since.UnixMilli()}
}

// CheckMounts implements api.WorkerServiceServer.
func (s rpc) CheckMounts(ctx context.Context, in *api.CheckMountsRequest) (*api.CheckMountsReply, error) {
	known := func() bool {
		for _, m := range in.GetMounts() {
			if !s.w.mounts.Known(m.GetMountId()) {
				return false
			}
		}
		return true
	}
	if !known() { // one was bound a moment ago
		if err := s.w.refresh(ctx, known); err != nil {
			return nil, errs.Wrap(err, "take the mount table", "")
		}
	}
	out := &api.CheckMountsReply{}
	var mu sync.Mutex
	var probes errgroup.Group
	probes.SetLimit(maxChecks)
	for _, m := range in.GetMounts() {
		probes.Go(func() error {
			err := s.w.checkMount(ctx, m)
			if err == nil || ctx.Err() != nil || !s.w.mounts.Known(m.GetMountId()) {
				return nil
			}
			mu.Lock()
			defer mu.Unlock()
			out.Troubles = append(out.Troubles, ufsErrorProto(m.GetMountId(), err, time.Now()))
			return nil
		})
	}
	_ = probes.Wait() // they return no error
	return out, ctx.Err()
}

// checkMount probes an under-store, and then checks a file that the master sees in it.
func (w *Worker) checkMount(ctx context.Context, m *api.MountSample) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	own, err := w.watch.Look(ctx, m.GetMountId())
	switch {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return errs.E(errs.Timeout, "", "", fmt.Errorf("no answer within %v, nor keys to ask with", checkTimeout))
	case err != nil || len(m.GetPath()) == 0:
		return err
	}
	seen := ufs.Object{Path: string(m.GetPath()), Tag: string(m.GetTag()), Length: m.GetLength()}
	err = w.watch.Has(ctx, m.GetMountId(), seen)
	switch kind := errs.KindOf(err); {
	case kind == errs.NotFound || kind == errs.Stale:
		return errs.E(errs.Unavailable, "", "", fmt.Errorf("the masters see another content than this worker: %w", err)).
			WithHint("is the same file system mounted on this host?")
	case own != nil && (kind == errs.Permission || errors.Is(kind, errs.Unsupported)):
		return nil // that file alone: it is private, or archived
	}
	return err
}

// watchMetrics tells Prometheus how under-stores answer the worker.
type watchMetrics struct {
	w          *Worker
	errors, up *prometheus.Desc
}

var _ prometheus.Collector = (*watchMetrics)(nil)

func registerWatch(reg prometheus.Registerer, w *Worker) error {
	c := &watchMetrics{
		w: w,
		errors: prometheus.NewDesc("millrace_worker_ufs_errors_total",
			"Errors of under-stores, after their retries, by under-store mount and kind.", []string{"mount", "kind"}, nil),
		up: prometheus.NewDesc("millrace_worker_ufs_up",
			"0 while an under-store does not serve this worker, by under-store mount.", []string{"mount"}, nil),
	}
	return errs.Wrap(reg.Register(c), "register worker metrics", "")
}

// Describe implements prometheus.Collector.
func (c *watchMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.errors
	ch <- c.up
}

// Collect implements prometheus.Collector.
func (c *watchMetrics) Collect(ch chan<- prometheus.Metric) {
	for _, h := range c.w.watch.Health() {
		up := 1.0
		if h.Trouble != nil {
			up = 0
		}
		ch <- prometheus.MustNewConstMetric(c.up, prometheus.GaugeValue, up, h.Path)
		for kind, n := range h.Errors {
			ch <- prometheus.MustNewConstMetric(c.errors, prometheus.CounterValue, float64(n), h.Path, strings.ReplaceAll(kind.String(), " ", "_"))
		}
	}
}
