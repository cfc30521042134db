package cachemaster

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/jobfiles"
	"millrace/internal/errs"
	waits "millrace/internal/wait"
)

// scheduler runs the load jobs while this master leads: it takes each from
// its committed cursor and moves it on until it is final. It is safe for
// concurrent use.
type scheduler struct {
	cfg Config
	m   *Master
	// files are the lists of jobs, and the names of what they could not load.
	files   *jobfiles.Store
	owners  jobOwners
	unsaved atomic.Pointer[unsavedFailures]
	change  *broadcast    // a job changed, committed or live
	ended   *broadcast    // a job came to its end
	wake    chan struct{} // holds one token when the table of jobs changed
	due     chan struct{} // the same, for the schedules
	// watchEvery is the time between two messages of WatchJob.
	watchEvery time.Duration

	mu     sync.Mutex
	runs   map[string]*jobRun // by job ID
	queued map[string]string  // what each job without a slot waits for
}

func newScheduler(cfg Config, m *Master) *scheduler {
	return &scheduler{
		cfg: cfg, m: m, files: &jobfiles.Store{Dir: jobfiles.Dir(filepath.Join(m.deps.DataDir, jobFilesDir)), Group: m.filePeers},
		change: newBroadcast(), ended: newBroadcast(), wake: make(chan struct{}, 1), due: make(chan struct{}, 1),
		watchEvery: watchInterval, runs: make(map[string]*jobRun), owners: newJobOwners(),
	}
}

// poke leaves a token in a channel that holds one.
func poke(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// changed is told of each new state.
func (s *scheduler) changed(old, next *fsm.State) {
	if old.JobsIndex == next.JobsIndex {
		return
	}
	s.mu.Lock()
	for id, r := range s.runs {
		if j, ok := next.Jobs[id]; !ok || j.Final() {
			r.cancel()
		}
		poke(r.wake) // its limits may have changed
	}
	s.mu.Unlock()
	poke(s.due)
	poke(s.wake)
	s.change.notify()
	for id, j := range next.Jobs {
		if before, ok := old.Jobs[id]; j.Final() && (!ok || !before.Final()) {
			s.ended.notify()
			return
		}
	}
}

// run starts the jobs that are not final, as jobSlots allows,
// until ctx ends; then it waits for them to stop where they are.
func (s *scheduler) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { s.runSchedules(ctx) })
	for {
		for _, job := range s.startable() {
			r, ctx := s.begin(ctx, job)
			wg.Go(func() {
				r.run(ctx)
				s.mu.Lock()
				delete(s.runs, job.ID)
				s.mu.Unlock()
				poke(s.wake)
				s.change.notify()
			})
		}
		select {
		case <-s.wake:
		case <-ctx.Done():
			return
		}
	}
}

// startable returns the jobs that should run now and do not yet, and notes what the
// others wait for.
func (s *scheduler) startable() (jobs []fsm.Job) {
	st := s.m.store.State()
	s.mu.Lock()
	defer s.mu.Unlock()
	slots := newJobSlots(s.cfg.Jobs)
	var queued []slotJob
	for id, j := range st.Jobs {
		o := &j.Spec.Options
		job := slotJob{id: id, owner: s.owners.of(id, &j.Spec), throttled: o.Bandwidth > 0 || o.Concurrency > 0}
		if s.runs[id] != nil {
			slots.take(job)
		} else if !j.Final() {
			queued = append(queued, job)
		}
	}
	start, waiting := slots.assign(queued)
	if !maps.Equal(s.queued, waiting) {
		s.queued = waiting
		s.change.notify()
	}
	for _, id := range start {
		jobs = append(jobs, st.Jobs[id])
	}
	return jobs
}

// waiting returns what a job that has not ended waits for; "" if it does not. r is its
// run, or nil.
func (s *scheduler) waiting(id string, r *jobRun) string {
	if r != nil {
		what, _ := r.waitsFor.Load().(string)
		return what
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queued[id]
}

// begin enters a run, and returns it with the context that its cancel ends.
func (s *scheduler) begin(ctx context.Context, job fsm.Job) (*jobRun, context.Context) {
	r := newJobRun(s, job)
	ctx, r.cancel = context.WithCancel(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runs[job.ID] = r
	// A change that came between would have found no run to cancel.
	if j, ok := s.m.store.State().Jobs[job.ID]; !ok || j.Final() {
		r.cancel()
	}
	return r, ctx
}

// open returns the IDs of all jobs that have not ended, in their order, and the
// log index of the last change of a job that they take account of.
func (s *scheduler) open() (ids []string, index uint64) {
	st := s.m.store.State()
	for id, j := range st.Jobs {
		if !j.Final() {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids, st.JobsIndex
}

// live returns the run of a job, if this master has one.
func (s *scheduler) live(id string) *jobRun {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.runs[id]
}

// The waits between attempts.
const (
	firstBackoff = 500 * time.Millisecond
	maxBackoff   = 10 * time.Second
)

// backoff returns the wait before attempt n, from 1: it doubles, up to a
// bound, and is spread by a quarter either way.
func backoff(n int) time.Duration {
	d := waits.Doubling(firstBackoff, maxBackoff, 0.25)
	for range min(n, 10) - 1 {
		d.NextBackOff()
	}
	return d.NextBackOff()
}

// final reports whether a commit failed because the job needs no more.
func final(err error) bool { return errors.Is(err, errs.Stale) || errors.Is(err, errs.NotFound) }
