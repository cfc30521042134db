package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/bbolt"

	"millrace/internal/errs"
)

// Sums count files or bytes of a load job.
type Sums struct {
	Listed        int64 `json:"listed"`
	Loaded        int64 `json:"loaded"`
	AlreadyCached int64 `json:"already_cached"`
	Failed        int64 `json:"failed"`
	Gone          int64 `json:"gone"`
	NoRoom        int64 `json:"no_room,omitempty"` // only with Options.Fill
	Removed       int64 `json:"removed,omitempty"` // only with Copy.Delete
}

// Cursor is a place in the listing of a load job.
type Cursor struct {
	PathIndex int  `json:"path_index"`
	After     Path `json:"after,omitempty"`
}

// Options are those of package loadjob.
type Options struct {
	Include      []string      `json:"include,omitempty"`
	Exclude      []string      `json:"exclude,omitempty"`
	MinSize      int64         `json:"min_size,omitempty"`
	MaxSize      int64         `json:"max_size,omitempty"`
	NewerThan    time.Duration `json:"newer_than_ns,omitempty"`
	OlderThan    time.Duration `json:"older_than_ns,omitempty"`
	MetadataOnly bool          `json:"metadata_only,omitempty"`
	Replicas     int           `json:"replicas,omitempty"`
	Medium       string        `json:"medium,omitempty"`
	Verify       bool          `json:"verify,omitempty"`
	Fill         bool          `json:"fill,omitempty"`
	Bandwidth    int64         `json:"bandwidth,omitempty"`
	Concurrency  int           `json:"concurrency,omitempty"`
}

// Spec is what a load job has beside its paths.
type Spec struct {
	// List names the files that hold ListPaths further paths; see package jobfiles.
	List      []string `json:"list,omitempty"`
	ListPaths int      `json:"list_paths,omitempty"`
	Patterns  []Path   `json:"patterns,omitempty"` // as in loadjob.Job, like the next two
	Within    []Path   `json:"within,omitempty"`
	Options   Options  `json:"options,omitzero"`
	Schedule  string   `json:"schedule,omitempty"`    // that started the job
	MayBeGone bool     `json:"may_be_gone,omitempty"` // as in loadjob.Job
	// ListRoots are paths below which all of the list lies: they say who may see the job.
	ListRoots []Path `json:"list_roots,omitempty"`
	// Owner is empty in some jobs of earlier releases.
	Owner Owner `json:"owner,omitempty"`
	// Copy makes the job a copy. Its paths then say which part of the
	// source is copied.
	Copy *Copy `json:"copy,omitempty"`
}

// Copy says what a copy job copies.
type Copy struct {
	Source Path `json:"source"`
	Target Path `json:"target"`
	Delete bool `json:"delete,omitempty"` // what the source lacks is removed from the target

	// See client.CopySpec.
	MaxDelete   *int64 `json:"max_delete,omitempty"`
	BackupDir   Path   `json:"backup_dir,omitempty"`
	IgnoreETags bool   `json:"ignore_etags,omitempty"`

	// Account is that of its submitter, as access.Account encodes it.
	Account string `json:"account,omitempty"`
}

// Job is what is committed of a load job.
type Job struct {
	ID             string `json:"id"` // sorts by time of submission
	Paths          []Path `json:"paths"`
	Spec           Spec   `json:"spec,omitzero"`
	State          string `json:"state"`
	Cursor         Cursor `json:"cursor"`
	Files          Sums   `json:"files"`
	Bytes          Sums   `json:"bytes"`
	Error          string `json:"error,omitempty"`
	StartedMillis  int64  `json:"started_ms"`
	FinishedMillis int64  `json:"finished_ms,omitempty"` // 0: not yet
}

// Final reports whether the job changes no more.
func (j *Job) Final() bool { return j.FinishedMillis != 0 }

// SubmitJob enters a load job.
type SubmitJob struct {
	ID            string `json:"id"`
	Paths         []Path `json:"paths"`
	Spec          Spec   `json:"spec,omitzero"`
	StartedMillis int64  `json:"started_ms"`
	Repeat        Repeat `json:"repeat,omitzero"` // makes it the first job of a schedule
}

// SetJob changes the limits of a job that is under way. For the ID of a schedule it
// changes those of the schedule, and of its job. What is nil stays.
type SetJob struct {
	ID          string `json:"id"`
	Bandwidth   *int64 `json:"bandwidth,omitempty"`
	Concurrency *int64 `json:"concurrency,omitempty"`
}

func (c *SetJob) change(o *Options) {
	if c.Bandwidth != nil {
		o.Bandwidth = *c.Bandwidth
	}
	if c.Concurrency != nil {
		o.Concurrency = int(*c.Concurrency)
	}
}

// ProgressJob moves a load job on.
type ProgressJob struct {
	ID             string `json:"id"`
	State          string `json:"state"`
	Cursor         Cursor `json:"cursor"`
	Files          Sums   `json:"files"`
	Bytes          Sums   `json:"bytes"`
	Error          string `json:"error,omitempty"`
	FinishedMillis int64  `json:"finished_ms,omitempty"`
}

// The states that a job's record may have. They are those of package loadjob,
// as text.
const (
	JobPlanning  = "planning"
	JobRunning   = "running"
	JobSucceeded = "succeeded"
	JobFailed    = "failed"
	JobCanceled  = "canceled"
)

// jobTable has the load jobs and their schedules.
type jobTable struct{}

func (jobTable) changes(c *Command) []change {
	return slices.Concat(
		on(c.SubmitJob, submitJob), on(c.ProgressJob, progressJob), on(c.SetJob, setJob),
		on(c.MarkSchedule, markSchedule), on(c.RunSchedule, runSchedule), on(c.RemoveSchedule, removeSchedule),
	)
}

func (jobTable) load(tx *bbolt.Tx, s *State) error {
	return errors.Join(
		each(tx, tableJobs, func(j Job) { s.Jobs[j.ID] = j }),
		loadShared(tx, tableSchedules, &s.Schedules, func(sc Schedule) string { return sc.ID }),
	)
}

func submitJob(s *State, w writer, index uint64, c *SubmitJob) Result {
	if _, ok := s.Jobs[c.ID]; ok {
		return Result{JobID: c.ID} // the ID is random: it is the same job
	}
	if c.Repeat != (Repeat{}) {
		return submitSchedule(s, w, index, *c)
	}
	return enterJob(s, w, index, c)
}

func enterJob(s *State, w writer, index uint64, c *SubmitJob) Result {
	open, own := 0, 0
	for _, j := range s.Jobs {
		if !j.Final() {
			open++
			if j.Spec.Owner == c.Spec.Owner {
				own++
			}
		}
	}
	if open >= MaxOpenJobs {
		return Result{Err: errs.E(errs.Busy, "submit load job", "", fmt.Errorf("%d jobs are under way, which is the bound", open))}
	}
	if c.Spec.Owner.overShare(own, open, MaxOpenJobs) {
		return Result{Err: errs.E(errs.Busy, "submit load job", "", fmt.Errorf("%s has %d jobs under way, and the remaining places are kept for other users", c.Spec.Owner, own)).
			WithHint("wait for them, or load several paths in one job")}
	}
	s.putJob(w, index, Job{ID: c.ID, Paths: c.Paths, Spec: c.Spec, State: JobPlanning, StartedMillis: c.StartedMillis})
	return Result{JobID: c.ID}
}

func (s *State) putJob(w writer, index uint64, j Job) {
	s.Jobs[j.ID] = j
	s.JobsIndex = index
	w.put(tableJobs, j.ID, j)
}

// CanSet says why the limits of a job or schedule cannot be changed; nil if they can.
func (s *State) CanSet(id string) error {
	_, scheduled := s.Schedules[id]
	switch j, ok := s.Jobs[id]; {
	case scheduled:
	case !ok:
		return errs.E(errs.NotFound, "change load job", id, nil)
	case j.Final():
		return errs.E(errs.Invalid, "change load job", id, errors.New("it has ended already"))
	}
	return nil
}

func setJob(s *State, w writer, index uint64, c *SetJob) Result {
	id := c.ID
	if err := s.CanSet(id); err != nil {
		return Result{Err: err}
	}
	if sc, ok := s.Schedules[id]; ok {
		c.change(&sc.Spec.Options)
		s.putSchedule(w, index, sc)
		id = sc.LastJob
	}
	if j, ok := s.Jobs[id]; ok && !j.Final() {
		c.change(&j.Spec.Options)
		s.putJob(w, index, j)
	}
	return Result{}
}

// Onto returns the record of a job as it is after the command.
func (c *ProgressJob) Onto(j Job) Job {
	j.State, j.Cursor, j.Files, j.Bytes, j.Error = c.State, c.Cursor, c.Files, c.Bytes, c.Error
	j.FinishedMillis = c.FinishedMillis
	return j
}

func progressJob(s *State, w writer, index uint64, c *ProgressJob) Result {
	j, ok := s.Jobs[c.ID]
	if !ok {
		return Result{Err: errs.E(errs.NotFound, "move load job on", c.ID, nil)}
	}
	if j.Final() {
		return Result{Err: errs.E(errs.Stale, "move load job on", c.ID, fmt.Errorf("the job is %s already", j.State))}
	}
	j = c.Onto(j)
	s.putJob(w, index, j)
	if j.Final() && j.Spec.Schedule != "" {
		forgetJobs(s, w, scheduleHistory, func(o *Job) bool { return o.Spec.Schedule == j.Spec.Schedule && o.State == j.State })
	}
	if j.Final() {
		forgetJobs(s, w, FinishedHistory, (*Job).Final)
	}
	return Result{}
}

// forgetJobs removes the oldest jobs of a kind until keep of them are left.
func forgetJobs(s *State, w writer, keep int, ofKind func(*Job) bool) {
	var ids []string
	for id, j := range s.Jobs {
		if ofKind(&j) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	// Before load-options, old jobs were dropped by start time; since then, by finish time. Log replay needs both orders.
	if s.uses(featureLoadOptions) {
		slices.SortStableFunc(ids, func(a, b string) int { return cmp.Compare(s.Jobs[a].FinishedMillis, s.Jobs[b].FinishedMillis) })
	}
	for _, id := range ids[:max(len(ids)-keep, 0)] {
		delete(s.Jobs, id)
		w.remove(tableJobs, id)
	}
}
