// Package metrics exports a master's state to Prometheus. Values are read when they are scraped.
package metrics

import (
	"errors"
	"maps"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/api"
	"millrace/cachemaster/blockmap"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/ufs"
)

// UFSCounters counts what this master asks of under-stores.
type UFSCounters struct {
	fileBytes, listBytes atomic.Int64

	mu       sync.Mutex
	requests map[string]int64
}

var _ ufs.Observer = (*UFSCounters)(nil)

// NewUFSCounters returns counters at zero.
func NewUFSCounters() *UFSCounters { return &UFSCounters{requests: make(map[string]int64)} }

// Request implements ufs.Observer.
func (c *UFSCounters) Request(op string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests[op]++
}

// FileBytes implements ufs.Observer.
func (c *UFSCounters) FileBytes(n int64) { c.fileBytes.Add(n) }

// ListBytes implements ufs.Observer.
func (c *UFSCounters) ListBytes(n int64) { c.listBytes.Add(n) }

// Counters returns the current values.
func (c *UFSCounters) Counters() *api.Counters {
	c.mu.Lock()
	defer c.mu.Unlock()
	return &api.Counters{
		UfsBytesForReads: new(int64), // a master serves no reads

		UfsBytesRead: c.fileBytes.Load(), UfsListBytes: c.listBytes.Load(), UfsRequests: maps.Clone(c.requests),
	}
}

// Sources is what the metrics are read from.
type Sources struct {
	State     func() *fsm.State
	Leading   func() bool
	Members   *members.Table
	Blocks    *blockmap.Map
	Namespace *namespace.Namespace
	Watch     *ufs.Watch
	Counters  *UFSCounters
}

type collector struct {
	Sources

	leader, applied, workers            *prometheus.Desc
	blocks, hot                         *prometheus.Desc
	cacheEntries, cacheBytes            *prometheus.Desc
	cacheHits, cacheMisses              *prometheus.Desc
	refreshLists, refreshRefused        *prometheus.Desc
	ufsRequests, ufsListBytes, ufsBytes *prometheus.Desc
	ufsErrors, ufsUp                    *prometheus.Desc
	leftOut                             *prometheus.Desc
	jobs                                *prometheus.Desc
}

var _ prometheus.Collector = (*collector)(nil)

// Register registers the metrics with reg, unless that is nil.
func Register(reg prometheus.Registerer, from Sources) error {
	if reg == nil {
		return nil
	}
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("millrace_master_"+name, help, labels, nil)
	}
	c := &collector{
		Sources:        from,
		leader:         desc("leader", "1 if this master leads."),
		applied:        desc("applied_index", "Index of the last log entry that the state machine applied."),
		workers:        desc("workers", "Registered workers by state.", "state"),
		hot:            desc("hot_blocks", "Blocks that more workers than their owner serve."),
		blocks:         desc("block_locations", "Locations in the block map."),
		cacheEntries:   desc("metadata_cache_entries", "Stats and listings in the metadata cache."),
		cacheBytes:     desc("metadata_cache_bytes", "Memory that the metadata cache takes."),
		cacheHits:      desc("metadata_cache_hits_total", "Questions that the metadata cache answered."),
		cacheMisses:    desc("metadata_cache_misses_total", "Questions that went to an under-store."),
		refreshLists:   desc("refresh_lists_total", "Requests for listings, of up to 1000 names each, that renewed what is known of directories in use."),
		refreshRefused: desc("refresh_refused_total", "Directories in use that were not renewed because refresh_lists_per_hour was reached."),
		ufsRequests:    desc("ufs_requests_total", "Requests to under-stores, each attempt.", "op"),
		ufsListBytes:   desc("ufs_list_bytes_total", "Bytes of listings received from under-stores."),
		ufsBytes:       desc("ufs_file_bytes_total", "Bytes of files received from under-stores."),
		ufsErrors:      desc("ufs_errors_total", "Errors of under-stores, after their retries, by under-store mount and kind.", "mount", "kind"),
		ufsUp:          desc("ufs_up", "0 while an under-store does not serve this master, by under-store mount.", "mount"),
		leftOut:        desc("left_out_total", "Names that lists of under-stores could not show, at each list, by under-store mount and kind; not_supported has no place in a tree of files.", "mount", "kind"),
		jobs:           desc("jobs", "Load jobs that are kept, by state.", "state"),
	}
	if err := reg.Register(c); err != nil {
		return errors.Join(errors.New("register the master's metrics"), err)
	}
	return nil
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, ch) }

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	counter := func(d *prometheus.Desc, v int64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v), labels...)
	}
	st := c.State()
	leads := 0.0
	if c.Leading() {
		leads = 1
	}
	gauge(c.leader, leads)
	gauge(c.applied, float64(st.Index))
	for state, n := range c.Members.CountByState() {
		gauge(c.workers, float64(n), state)
	}
	hot, _ := c.Members.HotBlocks()
	gauge(c.hot, float64(len(hot)))
	gauge(c.blocks, float64(c.Blocks.Len()))
	names := c.Namespace.Figures()
	gauge(c.cacheEntries, float64(names.Entries))
	gauge(c.cacheBytes, float64(names.Bytes))
	counter(c.cacheHits, names.Hits)
	counter(c.cacheMisses, names.Misses)
	counter(c.refreshLists, names.RefreshLists)
	counter(c.refreshRefused, names.RefreshRefused)
	own := c.Counters.Counters()
	for op, n := range own.GetUfsRequests() {
		counter(c.ufsRequests, n, op)
	}
	counter(c.ufsListBytes, own.GetUfsListBytes())
	counter(c.ufsBytes, own.GetUfsBytesRead())
	for _, h := range c.Watch.Health() {
		up := 1.0
		if h.Trouble != nil {
			up = 0
		}
		gauge(c.ufsUp, up, h.Path)
		for kind, n := range h.Errors {
			counter(c.ufsErrors, n, h.Path, strings.ReplaceAll(kind.String(), " ", "_"))
		}
	}
	c.Namespace.EachLeftOut(func(mount string, kind errs.Kind, n int64) {
		counter(c.leftOut, n, labelText(mount), strings.ReplaceAll(kind.String(), " ", "_"))
	})
	states := make(map[string]int)
	for _, j := range st.Jobs {
		states[j.State]++
	}
	for state, n := range states {
		gauge(c.jobs, float64(n), state)
	}
}

// labelText returns a path as a label can hold it: quoted if it is no UTF-8.
func labelText(p string) string {
	if utf8.ValidString(p) {
		return p
	}
	return strconv.Quote(p)
}
