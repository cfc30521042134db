package metrics

import (
	"millrace/api"
	"millrace/ufs"
)

// native sends the last survey of native and write-back under-stores, if there is one.
func (ch samples) native(h *api.NativeHealth) {
	if h == nil {
		return
	}
	ch.gauge(float64(h.GetSurveyedMs())/1000, "native_survey_timestamp_seconds", "When the leader last counted the copies of native and write-back files.")
	ch.counter(h.GetRepairedBytes(), "native_repaired_bytes_total", "Bytes that were copied for repairs and drains.")
	ch.counter(h.GetRebalancedBytes(), "native_rebalanced_bytes_total", "Bytes of replicas that were moved to emptier workers.")
	ch.counter(h.GetCompactedBytes(), "native_compacted_bytes_total", "Bytes that compaction has rewritten.")
	ch.counter(h.GetEncodedBytes(), "native_encoding_bytes_total", "Bytes of segments that were turned into shards.")
	ch.counter(h.GetScrubbedBytes(), "native_scrubbed_bytes_total", "Bytes of replicas whose checksums were verified.")
	ch.counter(h.GetDamagedReplicas(), "native_damaged_replicas_total", "Replicas that were found damaged or missing.")
	for _, v := range h.GetVolumes() {
		gauge := func(n int64, name, help string) {
			ch.gauge(float64(n), name, help, "mount", labelText(string(v.GetPath())))
		}
		gauge(int64(v.GetCopies()), "native_copies", "Copies that a native or write-back under-store should have of each byte.")
		gauge(int64(ufs.Quorum(int(v.GetCopies()))), "native_quorum", "Copies that a write needs, each in a failure domain of its own.")
		gauge(int64(v.GetDomains()), "native_failure_domains", "Failure domains that take new copies now.")
		gauge(v.GetSegments(), "native_segments", "Segments with bytes of files.")
		gauge(v.GetLiveBytes(), "native_live_bytes", "Bytes of files, each counted once.")
		gauge(v.GetInlineBytes(), "native_inline_bytes", "Bytes of small commits that the masters have, and no worker yet.")
		gauge(v.GetStoredBytes(), "native_stored_bytes", "Bytes of all replicas and shards.")
		gauge(v.GetEncodedBytes(), "native_encoded_bytes", "Bytes of files that are erasure-coded.")
		gauge(v.GetSavedBytes(), "native_saved_bytes", "Bytes that copies would take more than the shards do.")
		gauge(v.GetDegradedBytes(), "native_degraded_bytes", "Bytes of files that can be read, but have too few copies.")
		gauge(v.GetUnavailableBytes(), "native_unavailable_bytes", "Bytes of files without a good copy on a worker that is up.")
		ch.backlog(labelText(string(v.GetPath())), v.GetBacklog())
	}
	for _, w := range h.GetWorkers() {
		id, up := labelText(w.GetWorker()), 1.0
		if w.GetFull() || w.GetUnfit() != "" || w.GetBadDisks() != "" {
			up = 0
		}
		ch.gauge(up, "native_directory_up", "0 while a worker reports that its disks for replicas are full, or that one is unusable.", "worker", id)
		ch.gauge(float64(w.GetReplicas()), "native_worker_replicas", "Replicas of segments on a worker.", "worker", id)
		ch.gauge(float64(w.GetBytes()), "native_worker_stored_bytes", "Bytes of the replicas on a worker.", "worker", id)
		ch.gauge(float64(w.GetFreeBytes()), "native_worker_free_bytes", "Space for replicas that a worker last reported.", "worker", id)
	}
}
