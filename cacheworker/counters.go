package cacheworker

import (
	"errors"
	"maps"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/api"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/origin"
	"millrace/cacheworker/internal/readahead"
	"millrace/internal/errs"
	"millrace/tier"
	"millrace/ufs"
)

// ufsOps are the requests that under-stores count.
const (
	opGet = iota
	opHead
	opList
	opPut
	opCopy
	opDelete
	opUpload
	opOther
	opCount
)

// opName names the requests in metrics and in the counters of the cluster.
func opName(op int) string {
	return [opCount]string{"get", "head", "list", ufs.OpPut, ufs.OpCopy, ufs.OpDelete, ufs.OpUpload, "other"}[op]
}

// counters are the sums since the worker started. They are the ufs.Observer
// of its under-stores.
type counters struct {
	bytesServed   atomic.Int64
	bytesPlaced   atomic.Int64 // of those served, the ones that clients were told of
	pageHits      atomic.Int64
	pageMisses    atomic.Int64
	bypassedBytes atomic.Int64
	declined      atomic.Int64
	handedOut     atomic.Int64
	peerSent      atomic.Int64
	ufsBytes      atomic.Int64
	ufsListBytes  atomic.Int64
	ufsRequests   [opCount]atomic.Int64
	origins       origin.Counters

	// Files that reached the age of a rule, by what became of them.
	expiredFreed, expiredRenewed, expiredReplaced, expiredFailed atomic.Int64
}

// Request implements ufs.Observer.
func (c *counters) Request(op string) {
	i := opGet
	for i < opOther && opName(i) != op {
		i++
	}
	c.ufsRequests[i].Add(1)
}

// FileBytes implements ufs.Observer.
func (c *counters) FileBytes(n int64) { c.ufsBytes.Add(n) }

// ListBytes implements ufs.Observer.
func (c *counters) ListBytes(n int64) { c.ufsListBytes.Add(n) }

func (c *counters) proto(t tier.Stats) *api.Counters {
	requests := make(map[string]int64, opCount)
	for op := range opCount {
		requests[opName(op)] = c.ufsRequests[op].Load()
	}
	maps.DeleteFunc(requests, func(_ string, n int64) bool { return n == 0 })
	return &api.Counters{
		BytesServed:    c.bytesServed.Load(),
		UfsBytesRead:   c.ufsBytes.Load(),
		UfsListBytes:   c.ufsListBytes.Load(),
		UfsRequests:    requests,
		PageHits:       c.pageHits.Load(),
		PageMisses:     c.pageMisses.Load(),
		ChecksumErrors: t.ChecksumErrors,
		EvictedBytes:   t.EvictedBytes,

		UfsBytesForReads:  c.origins.UFSBytesForReads.Load(),
		UfsBytesForRemote: c.origins.UFSBytesForRemote.Load(),
		RemoteBytes:       c.origins.RemoteBytes.Load(),
		UfsLatency:        c.origins.UFSFirstByte.Counts(),
	}
}

const peerRequestsHelp = "Runs of pages asked of another worker that should have them: served, missing there, or failed."

const expiredHelp = "Files that reached the age of a rule: freed, renewed as unchanged, replaced by a new version, or failed to refresh."

// register makes the counters metrics. The tier has metrics of its own.
func (c *counters) register(reg prometheus.Registerer, ahead *readahead.Tracker) error {
	all := []prometheus.Collector{
		counterOf("bytes_served_total", "Bytes of files sent to clients, or read by them in place.", nil, &c.bytesServed),
		counterOf("in_place_bytes_total", "Bytes of files that clients on this host read where they are, as they came.", nil, &c.bytesPlaced),
		counterOf("page_hits_total", "Pages that reads found in the cache.", nil, &c.pageHits),
		counterOf("page_misses_total", "Pages that reads did not find in the cache.", nil, &c.pageMisses),
		counterOf("unkept_bytes_total", "Bytes served that could not be kept.", nil, &c.bypassedBytes),
		counterOf("replicas_declined_total", "Times that this host has read a file from its owners, since no copy is kept here.", nil, &c.declined),
		counterOf("descriptors_total", "Descriptors of cached files handed to programs on this host.", nil, &c.handedOut),
		counterOf("peer_read_bytes_total", "Bytes of files had from other workers.", nil, &c.origins.PeerBytes),
		counterOf("peer_referred_bytes_total", "Bytes of files had from workers to which their owner referred this one.", nil, &c.origins.ReferredBytes),
		counterOf("peer_sent_bytes_total", "Bytes of files sent to other workers.", nil, &c.peerSent),
		counterOf("peer_requests_total", peerRequestsHelp, prometheus.Labels{"result": "served"}, &c.origins.PeerServed),
		counterOf("peer_requests_total", peerRequestsHelp, prometheus.Labels{"result": "missing"}, &c.origins.PeerMissing),
		counterOf("peer_requests_total", peerRequestsHelp, prometheus.Labels{"result": "failed"}, &c.origins.PeerFailed),
		counterOf("expired_files_total", expiredHelp, prometheus.Labels{"result": "freed"}, &c.expiredFreed),
		counterOf("expired_files_total", expiredHelp, prometheus.Labels{"result": "renewed"}, &c.expiredRenewed),
		counterOf("expired_files_total", expiredHelp, prometheus.Labels{"result": "replaced"}, &c.expiredReplaced),
		counterOf("expired_files_total", expiredHelp, prometheus.Labels{"result": "failed"}, &c.expiredFailed),
		counterOf("ufs_read_bytes_total", "Bytes of files received from under-stores, retries included.", nil, &c.ufsBytes),
		counterOf("miss_bytes_total", "Bytes fetched from under-stores for readers, read-ahead included, and not for load jobs.", nil, &c.origins.UFSBytesForReads),
		counterOf("remote_bytes_total", "Bytes sent to readers on other hosts, or read from replicas there for readers here.", nil, &c.origins.RemoteBytes),
		counterOf("remote_miss_bytes_total", "Bytes fetched from under-stores for readers on other hosts.", nil, &c.origins.UFSBytesForRemote),
		counterOf("readahead_bytes_total", "Bytes fetched ahead of readers, within files and across them.", nil, &ahead.Fetched),
		counterOf("readahead_used_bytes_total", "Bytes of read-ahead that readers came for. The rest was fetched in vain so far.", nil, &ahead.Used),
		counterOf("ufs_list_bytes_total", "Bytes of listings received from under-stores.", nil, &c.ufsListBytes),
	}
	for op := range opCount {
		all = append(all, counterOf("ufs_requests_total", "Requests to under-stores, each attempt.", prometheus.Labels{"op": opName(op)}, &c.ufsRequests[op]))
	}
	for _, m := range all {
		if err := reg.Register(m); err != nil {
			return errs.Wrap(err, "register worker metrics", "")
		}
	}
	return nil
}

func counterOf(name, help string, labels prometheus.Labels, v *atomic.Int64) prometheus.Collector {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{
		Namespace: "millrace", Subsystem: "worker", Name: name, Help: help, ConstLabels: labels,
	}, func() float64 { return float64(v.Load()) })
}

// registerSemaphore makes metrics of the requests in flight and of those that wait.
func registerSemaphore(reg prometheus.Registerer, sem *admit.Semaphore) error {
	gauge := func(name, help string, value func() int64) error {
		return reg.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "millrace_worker_" + name, Help: help}, func() float64 {
			return float64(value())
		}))
	}
	return errs.Wrap(errors.Join(
		gauge("fetches_queued", "Fetches that fetch_concurrency or max_inflight_bytes holds back.", func() int64 { return int64(sem.Queued()) }),
		gauge("inflight_bytes", "Bytes of the fetches that are under way.", sem.InFlight),
		gauge("inflight_limit_bytes", "The setting max_inflight_bytes. One under-store gets three quarters of it.", sem.Size),
	), "register worker metrics", "")
}
