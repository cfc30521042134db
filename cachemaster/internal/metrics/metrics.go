// Package metrics exports a master's state to Prometheus. Values are read when they are scraped.
package metrics

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/api"
	"millrace/cachemaster/blockmap"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/damage"
	"millrace/cachemaster/internal/dirlease"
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
	Calls     Calls
	Native    func() *api.NativeHealth // nil unless this master leads and has native under-stores
	Leases    func() dirlease.Figures
	OldImage  func() string // see history.Guard.Evidence
	Damage    func() damage.Report
	Dir       string // the data directory
	DiskFault func() (text string, severity uint32)
}

// Register registers the metrics with reg, unless that is nil. from is called for each scrape.
func Register(reg prometheus.Registerer, from func() Sources) error {
	if reg == nil {
		return nil
	}
	if err := reg.Register(prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) { (&collector{from()}).collect(ch) })); err != nil {
		return errors.Join(errors.New("register the master's metrics"), err)
	}
	return nil
}

// collector makes one scrape.
type collector struct{ Sources }

// samples sends those of one scrape. Labels are names and values in turn.
type samples chan<- prometheus.Metric

func (ch samples) emit(kind prometheus.ValueType, v float64, name, help string, labels []string) {
	var names, values []string
	for pair := range slices.Chunk(labels, 2) {
		names, values = append(names, pair[0]), append(values, pair[1])
	}
	ch <- prometheus.MustNewConstMetric(prometheus.NewDesc("millrace_master_"+name, help, names, nil), kind, v, values...)
}

func (ch samples) gauge(v float64, name, help string, labels ...string) {
	ch.emit(prometheus.GaugeValue, v, name, help, labels)
}

func (ch samples) counter(v int64, name, help string, labels ...string) {
	ch.emit(prometheus.CounterValue, float64(v), name, help, labels)
}

func (c *collector) collect(ch chan<- prometheus.Metric) {
	gauge, counter := samples(ch).gauge, samples(ch).counter
	st := c.State()
	var leads, old float64
	if c.Leading() {
		if leads = 1; c.OldImage() != "" {
			old = 1
		}
	}
	gauge(old, "old_image", "1 if this master leads, and a worker has seen a state that it does not have.")
	gauge(float64(c.Members.CountDuplicates()), "duplicate_workers", "Workers with whose ID a second process runs.")
	gauge(float64(max(c.Damage().Found.Unix(), 0)), "damage_timestamp_seconds", "When this master last found its files or its state damaged; 0 if never.")
	diskUp := 1.0
	if fault, _ := c.DiskFault(); fault != "" {
		diskUp = 0
	}
	gauge(diskUp, "directory_up", "0 while the disk of the data directory hangs, fails or is nearly full.", "dir", labelText(c.Dir))
	gauge(leads, "leader", "1 if this master leads.")
	gauge(float64(st.Index), "applied_index", "Index of the last log entry that the state machine applied.")
	for state, n := range c.Members.CountByState() {
		gauge(float64(n), "workers", "Registered workers by state.", "state", state)
	}
	hot, _ := c.Members.HotBlocks()
	gauge(float64(len(hot)), "hot_blocks", "Blocks that more workers than their owner serve.")
	gauge(float64(c.Blocks.Len()), "block_locations", "Locations in the block map.")
	leases := c.Leases()
	gauge(float64(leases.Leases), "directory_leases", "Read leases that mounts hold on directories.")
	counter(leases.Recalls, "lease_recalls_total", "Read leases that were recalled for a change.")
	counter(leases.Expiries, "lease_expiries_total", "Times that a mount has neither renewed nor returned its read leases.")
	names := c.Namespace.Figures()
	gauge(float64(names.Entries), "metadata_cache_entries", "Stats and listings in the metadata cache.")
	gauge(float64(names.Bytes), "metadata_cache_bytes", "Memory that the metadata cache takes.")
	counter(names.Hits, "metadata_cache_hits_total", "Questions that the metadata cache answered.")
	counter(names.Misses, "metadata_cache_misses_total", "Questions that went to an under-store.")
	counter(names.RefreshLists, "refresh_lists_total", "Requests for listings, of up to 1000 names each, that renewed what is known of directories in use.")
	counter(names.RefreshRefused, "refresh_refused_total", "Directories in use that were not renewed because refresh_lists_per_hour was reached.")
	own := c.Counters.Counters()
	for op, n := range own.GetUfsRequests() {
		counter(n, "ufs_requests_total", "Requests to under-stores, each attempt.", "op", op)
	}
	counter(own.GetUfsListBytes(), "ufs_list_bytes_total", "Bytes of listings received from under-stores.")
	counter(own.GetUfsBytesRead(), "ufs_file_bytes_total", "Bytes of files received from under-stores.")
	for _, h := range c.Watch.Health() {
		up := 1.0
		if h.Trouble != nil {
			up = 0
		}
		gauge(up, "ufs_up", "0 while an under-store does not serve this master, by under-store mount.", "mount", h.Path)
		for kind, n := range h.Errors {
			counter(n, "ufs_errors_total", "Errors of under-stores, after their retries, by under-store mount and kind.",
				"mount", h.Path, "kind", strings.ReplaceAll(kind.String(), " ", "_"))
		}
	}
	c.Namespace.EachLeftOut(func(mount string, kind errs.Kind, n int64) {
		counter(n, "left_out_total", "Names that lists of under-stores could not show, at each list, by under-store mount and kind; not_supported has no place in a tree of files.",
			"mount", labelText(mount), "kind", strings.ReplaceAll(kind.String(), " ", "_"))
	})
	states := make(map[string]int)
	for _, j := range st.Jobs {
		states[j.State]++
	}
	for state, n := range states {
		gauge(float64(n), "jobs", "Load jobs that are kept, by state.", "state", state)
	}
	samples(ch).native(c.Native())
	c.Calls.total.Collect(ch)
}

// labelText returns a path as a label can hold it: quoted if it is no UTF-8.
func labelText(p string) string {
	if utf8.ValidString(p) {
		return p
	}
	return strconv.Quote(p)
}
