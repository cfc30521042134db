package metrics

import (
	"time"

	"millrace/api"
)

// backlog sends what an under-store with write-back does not have yet.
func (ch samples) backlog(mount string, b *api.Backlog) {
	if b == nil {
		return
	}
	var age, failing float64
	if b.GetOldestMs() != 0 {
		age = max(time.Since(time.UnixMilli(b.GetOldestMs())).Seconds(), 0)
	}
	if b.GetCause() != "" {
		failing = 1
	}
	gauge := func(v float64, name, help string) { ch.gauge(v, "writeback_"+name, help, "mount", mount) }
	gauge(float64(b.GetKeys()), "pending_changes", "Files, directories and deletes that the under-store does not have yet.")
	gauge(float64(b.GetBytes()), "pending_bytes", "Bytes of the pending files.")
	gauge(age, "oldest_age_seconds", "Age of the oldest pending change, without open files; 0 if there is none.")
	gauge(float64(b.GetLimitBytes()), "limit_bytes", "pending_limit; 0 without one.")
	gauge(float64(b.GetRefused()), "refused_changes", "Pending changes that the under-store has refused.")
	gauge(float64(b.GetConflicts()), "conflicts", "Conflicts that nobody has resolved.")
	gauge(failing, "failing", "1 while uploads fail.")
	counter := func(n int64, name, help string) { ch.counter(n, "writeback_"+name, help, "mount", mount) }
	counter(b.GetUploadedKeys(), "uploaded_changes_total", "Changes that have reached the under-store.")
	counter(b.GetUploadedBytes(), "uploaded_bytes_total", "Bytes that have reached the under-store.")
	counter(b.GetFailedAttempts(), "failed_attempts_total", "Uploads and deletes that have failed.")
}
