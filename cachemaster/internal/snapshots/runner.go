package snapshots

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"millrace/api"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
)

const (
	// checkInterval bounds the time between two looks at the jobs and schedules: the clock may be
	// set, and a step whose answer was lost may be applied later.
	checkInterval = 30 * time.Second
	retryPause    = 5 * time.Second
	// maxAttempts bounds those of a job in one term that fail for the moment.
	maxAttempts = 3
	// slotsOfAKind bounds the jobs that read trees or wipe them, and apart from them those that
	// read objects, which may take hours.
	slotsOfAKind = 4
)

// runs are the jobs that this leader works on. It is safe for concurrent use.
type runs struct {
	trees, objects *semaphore.Weighted

	mu  sync.Mutex
	all map[uint64]*run
}

// run is the work on one job.
type run struct {
	stopCreating context.CancelFunc
	found, done  progress // of its attempt
}

type progress struct{ files, bytes atomic.Int64 }

func (p *progress) add(files, bytes int64) {
	p.files.Add(files)
	p.bytes.Add(bytes)
}

func (p *progress) reset() { p.add(-p.files.Load(), -p.bytes.Load()) }

func newRuns() runs {
	return runs{trees: semaphore.NewWeighted(slotsOfAKind), objects: semaphore.NewWeighted(slotsOfAKind), all: make(map[uint64]*run)}
}

func (r *runs) get(id uint64) *run {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.all[id]
}

// set enters a run, or removes it if it is nil.
func (r *runs) set(id uint64, one *run) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.all[id] = one; one == nil {
		delete(r.all, id)
	}
}

func (r *runs) describe(info *api.SnapshotInfo) {
	if one := r.get(info.GetId()); one != nil {
		info.Totals = &api.SnapshotTotals{Files: one.found.files.Load(), Bytes: one.found.bytes.Load()}
		info.DoneFiles, info.DoneBytes = one.done.files.Load(), one.done.bytes.Load()
	}
}

// Run works on the jobs and schedules until ctx ends. This master leads.
func (s *Service) Run(ctx context.Context) {
	var working sync.WaitGroup
	defer working.Wait()
	working.Go(func() { s.runSchedules(ctx) })
	await.Repeat(ctx, s.Clock, func() (time.Duration, <-chan struct{}) {
		for _, j := range s.unfinished() {
			if r := s.runs.get(j.ID); r == nil {
				s.start(ctx, &working, j.ID)
			} else if !j.Creating() {
				r.stopCreating()
			}
		}
		return checkInterval, s.changed
	})
}

func (s *Service) unfinished() (all []tree.Snapshot) {
	_ = s.Store.Trees(func(t *tree.Tx) error { // damage stops the master
		for j := range t.Jobs() {
			if !j.Ended() {
				all = append(all, j)
			}
		}
		return nil
	})
	return all
}

func (s *Service) start(ctx context.Context, working *sync.WaitGroup, id uint64) {
	creating, stop := context.WithCancel(ctx)
	r := &run{stopCreating: stop}
	s.runs.set(id, r)
	working.Go(func() {
		defer await.Poke(s.changed) // the snapshot may have been removed meanwhile
		defer s.ended.Notify()
		defer s.runs.set(id, nil)
		defer stop()
		for attempts := 0; ctx.Err() == nil; {
			ended, err := s.advance(ctx, creating, id, r, &attempts)
			if ended {
				return
			} else if err != nil && ctx.Err() == nil {
				s.Log.WarnContext(ctx, "the job of a snapshot is held up; retrying", "job", id, "error", err)
				_ = await.Sleep(ctx, s.Clock, retryPause) // the loop tells
			}
		}
	})
}

// advance does what a job needs next. creating ends when the job is canceled.
func (s *Service) advance(ctx, creating context.Context, id uint64, r *run, attempts *int) (ended bool, _ error) {
	var j tree.Snapshot
	err := s.read(ctx, func(t *tree.Tx) error {
		j = t.Job(id)
		return nil
	})
	switch {
	case err != nil || !j.Exists() || j.Ended():
		return err == nil, err
	case !j.Creating() || j.GetAttempt() != 0 || j.GetRoot() != 0:
		return false, s.wipe(ctx, j)
	}
	*attempts++
	err = s.attempt(creating, j, r)
	switch {
	case err == nil:
		s.Volumes.Changed(s.absolute(j.GetVolume(), string(j.GetTarget())))
		return true, nil
	case creating.Err() != nil:
		return false, ctx.Err() // a job that was canceled is wiped next
	case errors.Is(err, errs.NotLeader), namespace.Passing(err) && *attempts < maxAttempts:
		return false, err
	}
	s.Log.WarnContext(ctx, "a snapshot or clone was not made", "path", s.absolute(j.GetVolume(), string(j.GetTarget())), "error", err)
	_, err = s.step(ctx, j.GetVolume(), failure(id, err), nil)
	return false, err
}

// wipe removes the hidden tree of a job.
func (s *Service) wipe(ctx context.Context, j tree.Snapshot) error {
	if err := s.runs.trees.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.runs.trees.Release(1)
	for {
		result, err := s.batch(ctx, j.GetVolume(), &api.TreeSnapshotStep{Id: j.ID, Step: &api.TreeSnapshotStep_Wipe{Wipe: true}})
		if err != nil || result.GetId() == 0 {
			return err
		}
	}
}

// batch is step for one of many. The state machine applies one operation at a time, and writers
// wait for it. With a pause of two thirds of the step's time they keep about half of their rate.
func (s *Service) batch(ctx context.Context, volume uint64, step *api.TreeSnapshotStep) (*api.TreeResult, error) {
	began := s.Clock.Now()
	result, err := s.step(ctx, volume, step, nil)
	if err != nil {
		return nil, err
	}
	return result, await.Sleep(ctx, s.Clock, s.Clock.Now().Sub(began)*2/3)
}
