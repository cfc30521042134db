package client

import (
	"time"

	"millrace/api"
)

// JobSums count the files or the bytes of a load job. In a final state that
// is not JobCanceled, Listed = Loaded + AlreadyCached + Failed + Gone.
type JobSums struct {
	Listed        int64 `json:"listed"` // found so far
	Loaded        int64 `json:"loaded"`
	AlreadyCached int64 `json:"already_cached"` // nothing of them had to be fetched; in a copy, unchanged
	Failed        int64 `json:"failed"`
	Gone          int64 `json:"gone"` // removed after they were listed
	// NoRoom is what did not fit in a job with LoadOptions.Fill. In others that has failed.
	NoRoom int64 `json:"no_room,omitempty"`
	// Removed is what a copy with Delete has removed from its target. It is not among the listed.
	Removed int64 `json:"removed,omitempty"`
}

// Job is the state of a load, copy or snapshot job. In the sums of a copy, Loaded are the copied files, and
// AlreadyCached the unchanged ones.
type Job struct {
	ID       string     `json:"id"`
	State    string     `json:"state"` // JobPlanning ... JobCanceled
	Paths    []string   `json:"paths"`
	Files    JobSums    `json:"files"`
	Bytes    JobSums    `json:"bytes"`
	Started  time.Time  `json:"started"`
	Finished *time.Time `json:"finished"` // nil: not yet
	Error    string     `json:"error"`    // empty: none
	// LeftOut counts names that no tree of files can hold, such as a key with an
	// empty component; in a copy, the snapshots below its source. They are in none of the sums.
	LeftOut int64 `json:"left_out"`
	// ListPaths counts paths that are too many to stand in Paths.
	ListPaths int64       `json:"list_paths,omitempty"`
	Options   LoadOptions `json:"options,omitzero"`
	Schedule  string      `json:"schedule,omitempty"` // that started it
	// RoomBytes is what the cache has space for now, on the job's medium; 0: not known.
	RoomBytes int64 `json:"room_bytes,omitempty"`
	// Owner submitted the job or its schedule: ROLE/NAME, such as "client/ann", or without
	// security a user of the leader's host, such as "uid:1001". Empty: not known.
	Owner string `json:"owner,omitempty"`
	// Waiting says what the job waits for, such as "a worker: none is live". Empty: nothing.
	Waiting string `json:"waiting,omitempty"`
	// Copy is nil for a load.
	Copy *CopySpec `json:"copy,omitempty"`
	// Snapshot is nil unless it makes snapshots or a clone.
	Snapshot *SnapshotSpec `json:"snapshot,omitempty"`
}

// SnapshotSpec says what the job or schedule of a snapshot or clone makes.
type SnapshotSpec struct {
	Source string `json:"source"`
	Target string `json:"target"` // of a schedule: the directory of its snapshots
	Clone  bool   `json:"clone,omitempty"`
	// Keep and Failure are those of a SnapshotSchedule.
	Keep    int    `json:"keep,omitempty"`
	Failure string `json:"failure,omitempty"`
}

func snapshotSpecOf(in *api.SnapshotSpec) *SnapshotSpec {
	if in == nil {
		return nil
	}
	return &SnapshotSpec{Source: string(in.GetSource()), Target: string(in.GetTarget()), Clone: in.GetClone(), Keep: int(in.GetKeep()), Failure: in.GetFailure()}
}

// JobFailure is a name that a load job did not bring into the cache.
type JobFailure struct {
	Path  string `json:"path"`
	Error string `json:"error"`
	// LeftOut says that it is one of Job.LeftOut, and no failure.
	LeftOut bool `json:"left_out"`
}

// Final reports whether the job's state will not change any more.
func (j *Job) Final() bool {
	return j.State == JobSucceeded || j.State == JobFailed || j.State == JobCanceled
}

func stateOf(s api.JobState) string {
	switch s {
	case api.JobState_JOB_STATE_PLANNING:
		return JobPlanning
	case api.JobState_JOB_STATE_RUNNING:
		return JobRunning
	case api.JobState_JOB_STATE_SUCCEEDED:
		return JobSucceeded
	case api.JobState_JOB_STATE_FAILED:
		return JobFailed
	case api.JobState_JOB_STATE_CANCELED:
		return JobCanceled
	default:
		return "unknown"
	}
}

func sumsOf(s *api.JobSums) JobSums {
	return JobSums{
		Listed: s.GetListed(), Loaded: s.GetLoaded(), AlreadyCached: s.GetAlreadyCached(),
		Failed: s.GetFailed(), Gone: s.GetGone(), NoRoom: s.GetNoRoom(), Removed: s.GetRemoved(),
	}
}

func jobOf(j *api.Job) Job {
	out := Job{
		ID: j.GetId(), State: stateOf(j.GetState()), Paths: make([]string, 0, len(j.GetPaths())),
		Files: sumsOf(j.GetFiles()), Bytes: sumsOf(j.GetBytes()),
		Started: time.UnixMilli(j.GetStartedMs()).UTC(), Error: j.GetError(), LeftOut: j.GetLeftOut(),
		ListPaths: j.GetListPaths(), Options: loadOptionsOf(j.GetOptions()), Schedule: j.GetSchedule(), RoomBytes: j.GetRoomBytes(),
		Owner: j.GetOwner(), Waiting: j.GetWaiting(), Copy: copySpecOf(j.GetCopy()), Snapshot: snapshotSpecOf(j.GetSnapshot()),
	}
	for _, p := range j.GetPaths() {
		out.Paths = append(out.Paths, string(p))
	}
	if ms := j.GetFinishedMs(); ms != 0 {
		t := time.UnixMilli(ms).UTC()
		out.Finished = &t
	}
	return out
}

// LoadOptions say which of the files at its paths a job loads, and how. The zero value of
// each field asks for nothing special.
type LoadOptions struct {
	// A file is loaded if it matches one of Include, if there are any, and none of Exclude.
	// A pattern without a slash is held against the file's name, others against the end of
	// its path, or all of it if they begin with a slash.
	Include []string `json:"include,omitempty"`
	Exclude []string `json:"exclude,omitempty"`
	// MinSize and MaxSize bound its length in bytes, both included.
	MinSize int64 `json:"min_size,omitempty"`
	MaxSize int64 `json:"max_size,omitempty"`
	// NewerThan and OlderThan bound its age at the start of the job.
	NewerThan time.Duration `json:"newer_than_ns,omitempty"`
	OlderThan time.Duration `json:"older_than_ns,omitempty"`

	MetadataOnly bool   `json:"metadata_only,omitempty"` // files are listed, and no byte is fetched
	Replicas     int    `json:"replicas,omitempty"`      // how many workers are to have each byte
	Medium       string `json:"medium,omitempty"`        // "memory", "ssd" or "hdd"
	Verify       bool   `json:"verify,omitempty"`        // each byte is read again and compared
	Fill         bool   `json:"fill,omitempty"`          // what does not fit is no failure

	Bandwidth   int64 `json:"bandwidth,omitempty"`   // bytes per second, of all workers together
	Concurrency int   `json:"concurrency,omitempty"` // small files, or blocks, under way in all
}

func loadOptionsOf(o *api.LoadOptions) LoadOptions {
	return LoadOptions{
		Include: o.GetInclude(), Exclude: o.GetExclude(), MinSize: o.GetMinSize(), MaxSize: o.GetMaxSize(),
		NewerThan: time.Duration(o.GetNewerThanMs()) * time.Millisecond, OlderThan: time.Duration(o.GetOlderThanMs()) * time.Millisecond,
		MetadataOnly: o.GetMetadataOnly(), Replicas: int(o.GetReplicas()), Medium: o.GetMedium(), Verify: o.GetVerify(), Fill: o.GetFill(),
		Bandwidth: o.GetBandwidth(), Concurrency: int(o.GetConcurrency()),
	}
}

func (o *LoadOptions) proto() *api.LoadOptions {
	return &api.LoadOptions{
		Include: o.Include, Exclude: o.Exclude, MinSize: o.MinSize, MaxSize: o.MaxSize,
		NewerThanMs: o.NewerThan.Milliseconds(), OlderThanMs: o.OlderThan.Milliseconds(),
		MetadataOnly: o.MetadataOnly, Replicas: int64(o.Replicas), Medium: o.Medium, Verify: o.Verify, Fill: o.Fill,
		Bandwidth: o.Bandwidth, Concurrency: int64(o.Concurrency),
	}
}
