package launch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"golang.org/x/sync/errgroup"

	"millrace/internal/child"
	"millrace/internal/daemon"
	"millrace/internal/security"
	"millrace/launch/process"
)

const (
	// scrapeTimeout bounds the questions of one scrape, well within Prometheus' own limit.
	scrapeTimeout  = 3 * time.Second
	countersAtOnce = 16
)

// mountCounters is a prometheus.Collector with the sums of the counters of a mounter's
// mounts, which Prometheus cannot reach. It asks them at each scrape. What a mount that
// has ended was last seen to count stays in the sums, so that these never fall.
type mountCounters struct {
	through security.Transport
	log     *slog.Logger

	mu     sync.Mutex // held for a whole scrape
	mounts []*countedMount
	sums   map[string]*counter // by name and labels
}

type countedMount struct {
	process *child.Process
	address string
	seen    map[string]float64 // what of it is in the sums
}

type counter struct {
	desc  *prometheus.Desc
	value float64
}

// add enters a mount whose process answers HTTP at the address.
func (c *mountCounters) add(p *child.Process, address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropEnded()
	c.mounts = append(c.mounts, &countedMount{p, address, make(map[string]float64)})
}

func (c *mountCounters) dropEnded() {
	c.mounts = slices.DeleteFunc(c.mounts, func(m *countedMount) bool { return !m.process.Running() })
}

// Describe implements prometheus.Collector. Which series there are is not known ahead.
func (*mountCounters) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c *mountCounters) Collect(out chan<- prometheus.Metric) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropEnded()
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()
	answers := make([]map[string]counter, len(c.mounts))
	var g errgroup.Group
	g.SetLimit(countersAtOnce)
	for i, m := range c.mounts {
		g.Go(func() (err error) {
			answers[i], err = c.ask(ctx, m.address)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		c.log.WarnContext(ctx, "cannot fetch the counters of a mount", "err", err)
	}
	for i, m := range c.mounts {
		for series, now := range answers[i] {
			if c.sums[series] == nil {
				c.sums[series] = &counter{desc: now.desc}
			}
			c.sums[series].value += max(now.value-m.seen[series], 0)
			m.seen[series] = now.value
		}
	}
	for _, sum := range c.sums {
		out <- prometheus.MustNewConstMetric(sum.desc, prometheus.CounterValue, sum.value)
	}
}

// ask returns the counters of one mount and of its client.
func (c *mountCounters) ask(ctx context.Context, address string) (map[string]counter, error) {
	mount := process.Role{Name: "the mount at " + address, HTTP: address, Security: c.through}
	text, err := mount.Get(ctx, "/metrics")
	if err != nil {
		return nil, err
	}
	all := make(map[string]counter)
	for families := expfmt.NewDecoder(strings.NewReader(text), expfmt.NewFormat(expfmt.TypeTextPlain)); ; {
		var f dto.MetricFamily
		if err := families.Decode(&f); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return nil, fmt.Errorf("%s: %w", mount.Name, err)
		}
		ours := strings.HasPrefix(f.GetName(), "millrace_fuse_") || strings.HasPrefix(f.GetName(), "millrace_client_")
		if !ours || f.GetType() != dto.MetricType_COUNTER {
			continue
		}
		for _, m := range f.GetMetric() {
			labels := prometheus.Labels{}
			for _, l := range m.GetLabel() {
				labels[l.GetName()] = l.GetValue()
			}
			delete(labels, daemon.InstanceLabel) // the mounter's registry adds it again
			all[fmt.Sprint(f.GetName(), labels)] = counter{prometheus.NewDesc(f.GetName(), f.GetHelp(), nil, labels), m.GetCounter().GetValue()}
		}
	}
}
