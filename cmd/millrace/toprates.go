package main

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"millrace/client"
	"millrace/gateway/health"
)

// topFrame is one report of `millrace top`.
type topFrame struct {
	Time     time.Time `json:"time"`
	Serving  bool      `json:"serving"`
	Leader   string    `json:"leader"`
	Problems []string  `json:"problems,omitempty"`
	topRates
	Passthrough float64      `json:"passthrough_opens_per_second"`
	Copied      float64      `json:"copied_opens_per_second"`
	Workers     []topWorker  `json:"workers,omitempty"` // the busiest first
	Jobs        []client.Job `json:"jobs,omitempty"`    // that have not ended
	WriteBack   []topBacklog `json:"write_back,omitempty"`

	err error // why there are no figures
}

type topWorker struct {
	ID       string `json:"id"`
	Address  string `json:"address"`
	State    string `json:"state"`
	Used     int64  `json:"used_bytes"`
	Capacity int64  `json:"capacity_bytes"`
	topRates
}

type topBacklog struct {
	client.Backlog

	Path     string  `json:"path"`
	Uploaded float64 `json:"uploaded_bytes_per_second"`
}

func backlogsBetween(before, now *client.Status, period time.Duration) (all []topBacklog) {
	_, earlier := durableUFS(before)
	_, current := durableUFS(now)
	for _, u := range current {
		row := topBacklog{Backlog: *u.Backlog, Path: u.Path}
		if i := slices.IndexFunc(earlier, func(e client.NativeUFS) bool { return e.Path == u.Path }); i >= 0 {
			row.Uploaded = growth(earlier[i].Backlog.UploadedBytes, row.UploadedBytes, period)
		}
		all = append(all, row)
	}
	return all
}

// topRates say how fast the counters of a worker or a cluster grew.
type topRates struct {
	Served   float64 `json:"served_bytes_per_second"`  // by workers to readers
	Fetched  float64 `json:"fetched_bytes_per_second"` // from under-stores
	Evicted  float64 `json:"evicted_bytes_per_second"`
	Requests float64 `json:"ufs_requests_per_second"`
	Hits     float64 `json:"page_hits_per_second"`
	Misses   float64 `json:"page_misses_per_second"`
	ForReads float64 `json:"fetched_for_reads_bytes_per_second"` // the part of Fetched that is not for load jobs
	Passed   float64 `json:"passthrough_bytes_per_second"`       // the lengths of the files that were opened by passthrough
}

// growth is the rate of a counter. One that fell belongs to a process that was restarted.
func growth(before, now int64, period time.Duration) float64 {
	return float64(max(now-before, 0)) / period.Seconds()
}

func (r *topRates) add(before, now *client.Counters, period time.Duration) {
	r.Served += growth(before.BytesServed, now.BytesServed, period)
	r.Fetched += growth(before.UFSBytesRead, now.UFSBytesRead, period)
	r.Evicted += growth(before.EvictedBytes, now.EvictedBytes, period)
	r.Hits += growth(before.PageHits, now.PageHits, period)
	r.Misses += growth(before.PageMisses, now.PageMisses, period)
	r.ForReads += growth(before.UFSBytesForReads, now.UFSBytesForReads, period)
	r.Passed += growth(before.PassthroughBytes, now.PassthroughBytes, period)
	for op, n := range now.UFSRequests {
		r.Requests += growth(before.UFSRequests[op], n, period)
	}
}

func (r *topRates) hitText() string { return hitRatioText(r.Served+r.Passed, r.ForReads) }

// hitRatioText is the share of the served bytes that needed no fetch from an under-store.
func hitRatioText(served, fetchedForReads float64) string {
	if served+fetchedForReads == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f%%", 100*(1-fetchedForReads/max(served, fetchedForReads)))
}

// newTopFrame reports what happened between two statuses.
func newTopFrame(before, now *client.Status, period time.Duration) *topFrame {
	f := &topFrame{Serving: now.Serving, Leader: now.Leader, Problems: problemsOf(now), WriteBack: backlogsBetween(before, now, period)}
	// The cluster's sums jump when a worker comes or restarts, or another master takes over.
	// Then the workers that are in both statuses stand for the cluster.
	steady := before.Leader == now.Leader && len(before.WorkerCounters) == len(now.WorkerCounters)
	for _, w := range now.Workers {
		row := topWorker{ID: w.ID, Address: w.Address, State: w.State}
		for _, d := range w.Tiers {
			row.Used, row.Capacity = row.Used+d.UsedBytes, row.Capacity+d.CapacityBytes
		}
		if old, known := before.WorkerCounters[w.ID]; known {
			counters := now.WorkerCounters[w.ID]
			row.add(&old, &counters, period)
			f.add(&old, &counters, period)
			steady = steady && counters.BytesServed >= old.BytesServed && counters.UFSBytesRead >= old.UFSBytesRead
		}
		f.Workers = append(f.Workers, row)
	}
	if steady {
		var all topRates
		all.add(&before.Counters, &now.Counters, period)
		all.Served = max(all.Served, f.Served) // the sum falls when a client leaves
		f.topRates = all
		f.Passthrough = growth(before.Counters.OpensPassthrough, now.Counters.OpensPassthrough, period)
		f.Copied = growth(before.Counters.OpensCopy, now.Counters.OpensCopy, period)
	}
	slices.SortStableFunc(f.Workers, func(a, b topWorker) int { return cmp.Compare(b.Served+b.Fetched, a.Served+a.Fetched) })
	return f
}

func problemsOf(st *client.Status) (list []string) {
	if st.Leader == "" {
		list = append(list, "no master leads")
	}
	for _, w := range st.Workers {
		if w.State == "lost" || w.State == "suspect" {
			list = append(list, fmt.Sprintf("worker %s is %s", w.Address, w.State))
		}
		for _, d := range w.Tiers {
			if d.State != "ok" {
				list = append(list, fmt.Sprintf("cache directory %s of worker %s: %s", d.Dir, w.Address, d.State))
			}
		}
	}
	for _, u := range st.UFSTroubles {
		list = append(list, fmt.Sprintf("under-store %s does not serve %s %s: %s", u.Path, u.Role, u.Member, u.Error))
	}
	for _, f := range health.Faults(st) {
		list = append(list, f.Check+": "+f.Detail)
	}
	return list
}
