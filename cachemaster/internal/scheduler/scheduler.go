package scheduler

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/copyjob"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/jobfiles"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/loadjob"
)

// Config tunes a scheduler. The fields are explained at cachemaster.Config.
type Config struct {
	Jobs, TasksPerWorker, TaskItems, ItemAttempts int
	TaskBytes                                     int64
	JobCommitInterval, TicketTTL                  time.Duration
	Job                                           loadjob.Config
}

// Raft is what the scheduler needs of the replicated state; see replica.Replica.
type Raft interface {
	State() *fsm.State
	Apply(context.Context, fsm.Command) (fsm.Result, error)
	NewID() (string, error)
	Ready() error
	Leading() bool
	Confirm(context.Context) error
	NotLeader() error
	Stopping() <-chan struct{}
}

// Deps is what a scheduler is given.
type Deps struct {
	Raft      Raft
	Namespace *namespace.Namespace
	Members   *members.Table
	Workers   *members.Pool
	Writing   copyjob.Writing
	// Files holds the lists of jobs, and the names of what they could not load.
	Files *jobfiles.Store
	// Secure reports whether security is on, so that a schedule needs its owner's grants.
	Secure func() bool
	// WatchInterval is the time between two messages of WatchJob.
	WatchInterval time.Duration
	Clock         await.Clock
	Log           *slog.Logger
}

// Scheduler takes each job from its committed cursor to its end. It implements
// api.JobServiceServer, and is safe for concurrent use.
type Scheduler struct {
	api.UnimplementedJobServiceServer
	Deps

	cfg     Config
	unsaved atomic.Pointer[unsavedFailures]
	change  *await.Broadcast // a job changed, committed or live
	ended   *await.Broadcast // a job came to its end
	wake    chan struct{}    // holds one token when the table of jobs changed
	due     chan struct{}    // the same, for the schedules

	mu     sync.Mutex
	runs   map[string]*jobRun // by job ID
	queued map[string]string  // what each job without a slot waits for
}

// New returns a scheduler that runs no jobs yet.
func New(cfg Config, deps Deps) *Scheduler {
	return &Scheduler{
		Deps: deps, cfg: cfg, runs: make(map[string]*jobRun),
		change: await.NewBroadcast(), ended: await.NewBroadcast(), wake: make(chan struct{}, 1), due: make(chan struct{}, 1),
	}
}

// StateChanged is told of each new state.
func (s *Scheduler) StateChanged(old, next *fsm.State) {
	if old.JobsIndex == next.JobsIndex {
		return
	}
	s.mu.Lock()
	for id, r := range s.runs {
		if j, ok := next.Jobs[id]; !ok || j.Final() {
			r.cancel()
		}
		await.Poke(r.wake) // its limits may have changed
	}
	s.mu.Unlock()
	await.Poke(s.due)
	await.Poke(s.wake)
	s.change.Notify()
	for id, j := range next.Jobs {
		if before, ok := old.Jobs[id]; j.Final() && (!ok || !before.Final()) {
			s.ended.Notify()
			return
		}
	}
}

// Run starts the jobs that are not final, as jobSlots allows,
// until ctx ends; then it waits for them to stop where they are.
func (s *Scheduler) Run(ctx context.Context) {
	defer s.change.Notify() // watchers turn to the next leader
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
				await.Poke(s.wake)
				s.change.Notify()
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
func (s *Scheduler) startable() (jobs []fsm.Job) {
	st := s.Raft.State()
	s.mu.Lock()
	defer s.mu.Unlock()
	slots := newJobSlots(s.cfg.Jobs)
	var queued []slotJob
	for id, j := range st.Jobs {
		o := &j.Spec.Options
		job := slotJob{id: id, owner: j.Spec.Owner, throttled: o.Bandwidth > 0 || o.Concurrency > 0}
		if s.runs[id] != nil {
			slots.take(job)
		} else if !j.Final() {
			queued = append(queued, job)
		}
	}
	start, waiting := slots.assign(queued)
	if !maps.Equal(s.queued, waiting) {
		s.queued = waiting
		s.change.Notify()
	}
	for _, id := range start {
		jobs = append(jobs, st.Jobs[id])
	}
	return jobs
}

// waiting returns what a job that has not ended waits for; "" if it does not. r is its
// run, or nil.
func (s *Scheduler) waiting(id string, r *jobRun) string {
	if r != nil {
		what, _ := r.waitsFor.Load().(string)
		return what
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queued[id]
}

// begin enters a run, and returns it with the context that its cancel ends.
func (s *Scheduler) begin(ctx context.Context, job fsm.Job) (*jobRun, context.Context) {
	r := newJobRun(s, job)
	ctx, r.cancel = context.WithCancel(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runs[job.ID] = r
	// A change that came between would have found no run to cancel.
	if j, ok := s.Raft.State().Jobs[job.ID]; !ok || j.Final() {
		r.cancel()
	}
	return r, ctx
}

// open returns the IDs of all jobs that have not ended, in their order, and the
// log index of the last change of a job that they take account of.
func (s *Scheduler) open() (ids []string, index uint64) {
	st := s.Raft.State()
	for id, j := range st.Jobs {
		if !j.Final() {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids, st.JobsIndex
}

// Runs reports whether this master runs a job now.
func (s *Scheduler) Runs(id string) bool { return s.live(id) != nil }

// live returns the run of a job, if this master has one.
func (s *Scheduler) live(id string) *jobRun {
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
	d := wait.Doubling(firstBackoff, maxBackoff, 0.25)
	for range min(n, 10) - 1 {
		d.NextBackOff()
	}
	return d.NextBackOff()
}

// final reports whether a commit failed because the job needs no more.
func final(err error) bool { return errors.Is(err, errs.Stale) || errors.Is(err, errs.NotFound) }
