package client

import (
	"slices"
	"time"

	"millrace/api"
)

// NativeStatus is what the leader found when it last counted the copies of the files that the
// cluster keeps itself: native ones, and those of under-stores with write=back.
type NativeStatus struct {
	Surveyed time.Time `json:"surveyed"` // when the leader last counted the copies
	// UFS are the native and write-back under-stores that the caller may read as a whole, by path.
	UFS []NativeUFS `json:"ufs"`
	// The rest are sums since the leader's process started.
	RepairedBytes   int64 `json:"repaired_bytes"` // for drains too
	RebalancedBytes int64 `json:"rebalanced_bytes"`
	CompactedBytes  int64 `json:"compacted_bytes"`
	ScrubbedBytes   int64 `json:"scrubbed_bytes"`
	DamagedReplicas int64 `json:"damaged_replicas"`
}

// NativeUFS says how well the bytes of one native or write-back under-store are kept. A copy
// counts if it is complete and undamaged, its worker is up, and no other copy is in its failure domain.
type NativeUFS struct {
	Path   string `json:"path"`
	Copies int    `json:"copies"` // that it should have
	// FailureDomains take new copies now. Writes need a majority of Copies.
	FailureDomains int   `json:"failure_domains"`
	Segments       int64 `json:"segments"`
	LiveBytes      int64 `json:"live_bytes"`   // of files, each once
	StoredBytes    int64 `json:"stored_bytes"` // of all replicas and shards
	// These are erasure-coded, which saves SavedBytes on the workers' disks. Six good shards count
	// as three copies, five as two, and four as one.
	EncodedSegments int64 `json:"encoded_segments"`
	EncodedBytes    int64 `json:"encoded_bytes"` // of LiveBytes
	SavedBytes      int64 `json:"saved_bytes"`
	// What is degraded has a copy, but fewer than it should.
	DegradedSegments int64 `json:"degraded_segments"`
	DegradedBytes    int64 `json:"degraded_bytes"`
	// What is unavailable has none.
	UnavailableSegments int64 `json:"unavailable_segments"`
	UnavailableBytes    int64 `json:"unavailable_bytes"`
	// RepairError is the last one, while something is degraded or unavailable.
	RepairError string `json:"repair_error,omitempty"`
	// Backlog is nil unless the under-store has write-back.
	Backlog *Backlog `json:"backlog,omitempty"`
}

// Backlog is what an under-store with write=back does not have yet.
type Backlog struct {
	Changes int64 `json:"changes"` // files, directories and deletes
	Bytes   int64 `json:"bytes"`
	// Oldest is when the oldest change was made. Files that are open do not count.
	Oldest     time.Time `json:"oldest,omitzero"`
	Refused    int64     `json:"refused"`         // of the changes
	Conflicts  int64     `json:"conflicts"`       // that nobody has resolved
	Cause      string    `json:"cause,omitempty"` // why uploads fail at present
	LimitBytes int64     `json:"limit_bytes"`     // pending_limit; 0 without one
	// The rest are sums since this master began to lead.
	UploadedChanges int64 `json:"uploaded_changes"`
	UploadedBytes   int64 `json:"uploaded_bytes"`
	FailedAttempts  int64 `json:"failed_attempts"`
}

func backlogOf(b *api.Backlog) *Backlog {
	if b == nil {
		return nil
	}
	out := &Backlog{
		Changes: b.GetKeys(), Bytes: b.GetBytes(), Refused: b.GetRefused(), Conflicts: b.GetConflicts(), Cause: b.GetCause(), LimitBytes: b.GetLimitBytes(),
		UploadedChanges: b.GetUploadedKeys(), UploadedBytes: b.GetUploadedBytes(), FailedAttempts: b.GetFailedAttempts(),
	}
	if b.GetOldestMs() != 0 {
		out.Oldest = time.UnixMilli(b.GetOldestMs()).UTC()
	}
	return out
}

// DurableStatus is what one worker keeps of native and write-back files, in its durable_dir and extra_durable_dirs.
type DurableStatus struct {
	FailureDomain string `json:"failure_domain"`
	Replicas      int64  `json:"replicas"` // of segments, on its disks
	StoredBytes   int64  `json:"stored_bytes"`
	// BadReplicas are missing, short or damaged, and not replaced yet.
	BadReplicas int64 `json:"bad_replicas"`
	// FreeBytes, Full and Error are as the worker last reported them.
	FreeBytes int64  `json:"free_bytes"`
	Full      bool   `json:"full"`
	Error     string `json:"error,omitempty"` // why no directory can be used
	// BadDisks says why some directories are not used, while others are.
	BadDisks string `json:"bad_disks,omitempty"`
	// CapacityBytes is the space that the worker has for replicas, used or not; 0 if it is not known.
	CapacityBytes int64 `json:"capacity_bytes"`
	// Drained says that the worker is draining, and has no replica left.
	Drained bool `json:"drained"`
}

// addNative adds the leader's survey, if there is one, to a status that has its workers.
func (s *Status) addNative(h *api.NativeHealth) {
	if h == nil {
		return
	}
	s.Native = &NativeStatus{
		Surveyed: time.UnixMilli(h.GetSurveyedMs()).UTC(), UFS: make([]NativeUFS, 0, len(h.GetVolumes())),
		RepairedBytes: h.GetRepairedBytes(), RebalancedBytes: h.GetRebalancedBytes(), CompactedBytes: h.GetCompactedBytes(),
		ScrubbedBytes: h.GetScrubbedBytes(), DamagedReplicas: h.GetDamagedReplicas(),
	}
	for _, v := range h.GetVolumes() {
		s.Native.UFS = append(s.Native.UFS, NativeUFS{
			Path: string(v.GetPath()), Copies: int(v.GetCopies()), FailureDomains: int(v.GetDomains()),
			Segments: v.GetSegments(), LiveBytes: v.GetLiveBytes(), StoredBytes: v.GetStoredBytes(),
			DegradedSegments: v.GetDegradedSegments(), DegradedBytes: v.GetDegradedBytes(),
			UnavailableSegments: v.GetUnavailableSegments(), UnavailableBytes: v.GetUnavailableBytes(), RepairError: v.GetLastError(),
			EncodedSegments: v.GetEncodedSegments(), EncodedBytes: v.GetEncodedBytes(), SavedBytes: v.GetSavedBytes(),
			Backlog: backlogOf(v.GetBacklog()),
		})
	}
	for _, w := range h.GetWorkers() {
		if i := slices.IndexFunc(s.Workers, func(x WorkerStatus) bool { return x.ID == w.GetWorker() }); i >= 0 {
			s.Workers[i].Durable = &DurableStatus{
				FailureDomain: w.GetDomain(), Replicas: w.GetReplicas(), StoredBytes: w.GetBytes(), BadReplicas: w.GetBadReplicas(),
				FreeBytes: w.GetFreeBytes(), Full: w.GetFull(), Error: w.GetUnfit(), Drained: w.GetDraining() && w.GetReplicas() == 0,
				BadDisks: w.GetBadDisks(), CapacityBytes: w.GetCapacityBytes(),
			}
		}
	}
}
