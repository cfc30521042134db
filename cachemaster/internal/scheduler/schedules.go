package scheduler

import (
	"context"
	"errors"
	"slices"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/internal/errs"
	"millrace/internal/glob"
	"millrace/internal/nspath"
	"millrace/loadjob"
)

// A schedule has one job at a time. What becomes due while that runs, or while no master
// leads or the schedule is stopped, is made up for by one job afterwards.

// scheduleInterval bounds the time between two checks of the schedules: the clock may be set,
// a grant may be given back, and a job that could not be started is tried again.
const scheduleInterval = 30 * time.Second

// runSchedules starts the jobs of schedules when they are due, until ctx ends.
func (s *Scheduler) runSchedules(ctx context.Context) {
	await.Repeat(ctx, s.Clock, func() (time.Duration, <-chan struct{}) {
		if st := s.Raft.State(); len(st.Schedules) > 0 {
			return s.StartDue(ctx, st), s.due
		}
		return 0, s.due
	})
}

// StartDue starts what is due, and returns when to check again.
func (s *Scheduler) StartDue(ctx context.Context, st *fsm.State) time.Duration {
	pause := scheduleInterval
	for _, sc := range st.Schedules {
		if j, ok := st.Jobs[sc.LastJob]; ok && !j.Final() || s.stopped(st, &sc) != "" {
			continue
		}
		next, now := nextRun(&sc), s.Clock.Now()
		switch whole := !next.IsZero() && !next.After(now); {
		case whole, sc.ChangedAll, len(sc.Changed) > 0:
			if err := s.startNext(ctx, &sc, whole); err != nil && !final(err) && ctx.Err() == nil {
				s.Log.Warn("a scheduled load was not started", "schedule", sc.ID, "error", err)
			}
		case !next.IsZero():
			pause = min(pause, next.Sub(now))
		}
	}
	return pause
}

// nextRun returns when a schedule is due by its cron expression; the zero time for never.
func nextRun(sc *fsm.Schedule) time.Time {
	next, _ := loadjob.Next(sc.Repeat.Every, convert.Time(sc.WholeMillis)) // one that is not empty was checked
	return next
}

func (s *Scheduler) startNext(ctx context.Context, sc *fsm.Schedule, whole bool) error {
	id, err := s.Raft.NewID()
	if err != nil {
		return err
	}
	_, err = s.Raft.Apply(ctx, fsm.Command{RunSchedule: &fsm.RunSchedule{
		ID: sc.ID, After: sc.LastJob, JobID: id, StartedMillis: s.Clock.Now().UnixMilli(), Whole: whole, Within: within(sc.Paths, sc.Spec),
	}})
	return err
}

// within returns fsm.Spec.Within for a job that does a part of another load.
func within(paths []fsm.Path, spec fsm.Spec) []fsm.Path {
	if len(spec.Within) > 0 || len(spec.Patterns) == 0 || slices.Contains(paths, "/") {
		return spec.Within
	}
	all := slices.Clone(spec.Patterns)
	for _, p := range paths {
		all = append(all, fsm.Path(glob.Escape(string(p))))
	}
	return all
}

// LoadChanged tells the schedules that wait for changes of files or trees that are new or
// have changed. This master leads.
func (s *Scheduler) LoadChanged(ctx context.Context, paths []string) error {
	var failed []error
	for _, sc := range s.Raft.State().Schedules {
		if !sc.Repeat.OnChange {
			continue
		}
		c := &fsm.MarkSchedule{ID: sc.ID, Paths: concerning(&sc, paths)}
		if len(c.Paths) == 0 {
			continue
		}
		if fsm.TextBytes(c.Paths) > fsm.MaxChangedBytes {
			c.Paths, c.All = nil, true
		}
		if _, err := s.Raft.Apply(ctx, fsm.Command{MarkSchedule: c}); !final(err) {
			failed = append(failed, errs.Wrap(err, "tell of changes to schedule", sc.ID))
		}
	}
	return errors.Join(failed...)
}

// concerning returns what of changed files and trees may belong to a schedule.
func concerning(sc *fsm.Schedule, changed []string) (paths []fsm.Path) {
	job := loadjob.Job{Paths: convert.Paths[string](sc.Paths), Patterns: convert.Paths[string](sc.Spec.Patterns)}
	roots := job.Roots()
	for _, p := range changed {
		for i, root := range roots {
			switch {
			case nspath.Within(root, p):
				paths = append(paths, fsm.Path(root))
			case nspath.Within(p, root) && (i < len(job.Paths) || glob.Reaches(job.Patterns[i-len(job.Paths)], p)):
				paths = append(paths, fsm.Path(p))
			}
		}
	}
	return paths
}
