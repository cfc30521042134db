package scheduler

import (
	"context"
	"errors"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/jobfiles"
	"millrace/internal/errs"
	"millrace/loadjob"
)

// The names of what a job could not load are written to a majority of the masters before
// the progress that counts them is committed; see package jobfiles.

// nameTries is how often the names are tried to be read or written before a job goes on
// without that: a full disk must not keep it from ending.
const nameTries = 4

// unsavedFailures are those of the last job that ended without having written them.
type unsavedFailures struct {
	jobfiles.Failures

	job string
}

// persist calls f until it succeeds, nameTries times at most.
func (s *Scheduler) persist(ctx context.Context, f func() error) error {
	for try := 1; ; try++ {
		err := f()
		if errs.KindOf(err) != errs.Unavailable || try == nameTries || await.Sleep(ctx, s.Clock, backoff(try)) != nil {
			return err
		}
	}
}

// resumeFailures returns the collector of a job that begins, or goes on under this leader.
func (s *Scheduler) resumeFailures(ctx context.Context, j *fsm.Job) (c *jobfiles.Collector) {
	err := s.persist(ctx, func() (err error) {
		c, err = s.Files.Resume(ctx, j)
		return err
	})
	if err == nil {
		return c
	}
	if ctx.Err() == nil {
		s.Log.Warn("a load job continues without the names of what has failed so far", "job", j.ID, "error", err)
	}
	return s.Files.Collect(j.ID)
}

// saveFailures writes the names that go with the progress which is to be committed.
func (r *jobRun) saveFailures(ctx context.Context, p loadjob.Progress) error {
	c := r.collector()
	if err := c.Flush(ctx); err != nil {
		return err
	}
	names := c.Failures()
	names.Passed = p.Passed
	return r.s.Files.PutFailures(ctx, new(progressCommand(r.job.ID, p).ProgressJob.Onto(r.job)), names)
}

// saveLast is saveFailures for the end of a job, which comes whether that succeeds or not.
func (r *jobRun) saveLast(ctx context.Context, p loadjob.Progress) {
	if err := r.s.persist(ctx, func() error { return r.saveFailures(ctx, p) }); err != nil && ctx.Err() == nil {
		r.s.Log.Warn("the names of what a load job could not load are with this master alone", "job", r.job.ID, "error", err)
		r.s.unsaved.Store(&unsavedFailures{Failures: r.collector().Failures(), job: r.job.ID})
	}
}

// inMemory returns the failures of a job if this master has them there. r is its run, or
// nil. Those of a further round are nobody's until it has ended.
func (s *Scheduler) inMemory(j *fsm.Job, r *jobRun) (jobfiles.Failures, bool) {
	if u := s.unsaved.Load(); j.Final() && u != nil && u.job == j.ID {
		return u.Failures, true
	}
	if j.Final() || r == nil || r.again() || r.collector() == nil {
		return jobfiles.Failures{}, false
	}
	return r.collector().Failures(), true
}

// failures returns the names of a job. r is its run, or nil.
func (s *Scheduler) failures(ctx context.Context, j *fsm.Job, r *jobRun) (jobfiles.Failures, error) {
	if f, ok := s.inMemory(j, r); ok {
		return f, nil
	}
	return s.Files.Failures(ctx, j)
}

// leftOut counts the names of a job that no tree of files can hold.
func (s *Scheduler) leftOut(j *fsm.Job, r *jobRun) int64 {
	if f, ok := s.inMemory(j, r); ok {
		return f.LeftOut
	}
	return s.Files.OwnFailures(j).LeftOut
}

// noSpaceError is the error of a worker that has no space. Its description of the cache
// directories is reported once, not for each file.
type noSpaceError struct {
	worker string
	err    error
}

func (e *noSpaceError) Error() string { return e.err.Error() }

func (e *noSpaceError) Unwrap() error { return e.err }

// failureRecord returns what is kept of a failure, with a reason of bounded length.
func failureRecord(f loadjob.Failure) jobfiles.Failure {
	out := jobfiles.Failure{
		Path: fsm.Path(f.Path), Reason: convert.Reason(f.Reason()), LeftOut: f.LeftOut(), Place: f.Place,
		Held: errors.Is(f.Err, errs.NoSpace) || errors.Is(f.Err, errs.NotCached),
	}
	if full, ok := errors.AsType[*noSpaceError](f.Err); ok {
		out.Reason = "no free space in the cache of worker " + full.worker
	}
	return out
}
