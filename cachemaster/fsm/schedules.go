package fsm

import (
	"errors"
	"fmt"
	"slices"

	"millrace/internal/errs"
)

const tableSchedules = "schedules" // schedule ID -> Schedule

// The bounds of schedules.
const (
	MaxSchedules = 100
	// MaxChangedBytes bounds the text of the changed paths that wait for one schedule.
	// With more of them, its next job goes over all its paths.
	MaxChangedBytes = 128 << 10
	// scheduleHistory is how many jobs of one schedule are kept that ended alike, so
	// that a busy schedule does not push all other jobs out of the history.
	scheduleHistory = 10
)

// Repeat says when a load is done again.
type Repeat struct {
	Every    string `json:"every,omitempty"` // a cron expression
	OnChange bool   `json:"on_change,omitempty"`
}

// Schedule is a load that is done again and again, by one job at a time.
type Schedule struct {
	ID     string `json:"id"` // that of its first job
	Paths  []Path `json:"paths"`
	Spec   Spec   `json:"spec"`
	Repeat Repeat `json:"repeat"`

	LastJob string `json:"last_job"`
	// WholeMillis is when the last job over all its paths started.
	WholeMillis int64 `json:"whole_ms"`
	// Changed are the files and trees that changed since its last job started, in byte
	// order. ChangedAll stands for too many of them.
	Changed    []Path `json:"changed,omitempty"`
	ChangedAll bool   `json:"changed_all,omitempty"`
}

// MarkSchedule adds to what has changed for a schedule.
type MarkSchedule struct {
	ID    string `json:"id"`
	Paths []Path `json:"paths,omitempty"`
	All   bool   `json:"all,omitempty"`
}

// RunSchedule enters the next job of a schedule.
type RunSchedule struct {
	ID            string `json:"id"`
	After         string `json:"after"` // the job before: a command that is repeated starts none
	JobID         string `json:"job_id"`
	StartedMillis int64  `json:"started_ms"`
	// Whole says that the job is over all paths. Otherwise it is over what has changed,
	// and Within is that of its Spec.
	Whole  bool   `json:"whole,omitempty"`
	Within []Path `json:"within,omitempty"`
}

// RemoveSchedule ends a schedule. A job of it that is under way goes on.
type RemoveSchedule struct {
	ID string `json:"id"`
}

func (s *State) putSchedule(w writer, index uint64, sc Schedule) {
	putShared(w, tableSchedules, &s.Schedules, sc.ID, sc)
	s.JobsIndex = index
}

func noSchedule(id string) Result {
	return Result{Err: errs.E(errs.NotFound, "look up schedule", id, nil)}
}

// submitSchedule enters a schedule with its first job.
func submitSchedule(s *State, w writer, index uint64, c SubmitJob) Result {
	if len(s.Schedules) >= MaxSchedules {
		return Result{Err: errs.E(errs.NoSpace, "schedule load", "", fmt.Errorf("there are %d schedules, which is the bound", MaxSchedules)).
			WithHint("`millrace jobs schedules` lists them")}
	}
	own := 0
	for _, sc := range s.Schedules {
		if sc.Spec.Owner == c.Spec.Owner {
			own++
		}
	}
	if c.Spec.Owner.overShare(own, len(s.Schedules), MaxSchedules) {
		return Result{Err: errs.E(errs.NoSpace, "schedule load", "", fmt.Errorf("%s has %d schedules, and the remaining places are kept for other users", c.Spec.Owner, own)).
			WithHint("`millrace jobs schedules` lists them")}
	}
	c.Spec.Schedule = c.ID
	r := enterJob(s, w, index, &c)
	if r.Err == nil {
		s.putSchedule(w, index, Schedule{ID: c.ID, Paths: c.Paths, Spec: c.Spec, Repeat: c.Repeat, LastJob: c.ID, WholeMillis: c.StartedMillis})
	}
	return r
}

func markSchedule(s *State, w writer, index uint64, c *MarkSchedule) Result {
	sc, ok := s.Schedules[c.ID]
	if !ok {
		return noSchedule(c.ID)
	}
	sc.Changed = slices.Concat(sc.Changed, c.Paths)
	slices.Sort(sc.Changed)
	sc.Changed = slices.Compact(sc.Changed)
	if sc.ChangedAll || c.All || TextBytes(sc.Changed) > MaxChangedBytes {
		sc.Changed, sc.ChangedAll = nil, true
	}
	s.putSchedule(w, index, sc)
	return Result{}
}

func runSchedule(s *State, w writer, index uint64, c *RunSchedule) Result {
	sc, ok := s.Schedules[c.ID]
	if !ok {
		return noSchedule(c.ID)
	}
	if sc.LastJob != c.After {
		return Result{Err: errs.E(errs.Stale, "run schedule", c.ID, errors.New("its next job was started already"))}
	}
	job := SubmitJob{ID: c.JobID, Paths: sc.Paths, Spec: sc.Spec, StartedMillis: c.StartedMillis}
	if c.Whole || sc.ChangedAll {
		sc.WholeMillis = c.StartedMillis
	} else {
		job.Paths, job.Spec.Patterns, job.Spec.Within, job.Spec.MayBeGone = sc.Changed, nil, c.Within, true
	}
	r := enterJob(s, w, index, &job)
	if r.Err == nil {
		sc.LastJob, sc.Changed, sc.ChangedAll = c.JobID, nil, false
		s.putSchedule(w, index, sc)
	}
	return r
}

func removeSchedule(s *State, w writer, index uint64, c *RemoveSchedule) Result {
	sc, ok := s.Schedules[c.ID]
	if !ok {
		return noSchedule(c.ID)
	}
	removeShared(w, tableSchedules, &s.Schedules, c.ID)
	s.JobsIndex = index
	return Result{JobID: sc.LastJob}
}
