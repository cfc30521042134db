package scheduler

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/copyjob"
	"millrace/cachemaster/jobfiles"
	"millrace/internal/errs"
	"millrace/loadjob"
)

// jobRun is one job on the leader: the planner adds items, each item waits
// for its owner, and tasks of many items stream to the workers.
//
// Items wait in one list until a worker is chosen for them, then in the queue
// of that worker, of which up to Config.TasksPerWorker tasks are taken at a
// time: a task grows by what comes while the tasks before it run. An item of
// a task that breaks off goes back to the list. The tracker's window bounds
// all of this.
//
// That is one round over the job's files. What follows is in end.go.
type jobRun struct {
	s        *Scheduler
	job      fsm.Job            // as it was when the run began
	plan     loadjob.Job        // the same with all its paths; set before the first round
	cancel   context.CancelFunc // ends the run; set by the scheduler
	wake     chan struct{}
	wg       sync.WaitGroup
	began    time.Time        // the round, or the job that another leader began it for
	recheck  *loadjob.Recheck // of the round; used by the goroutine of run alone
	last     loadjob.Progress // as committed
	full     atomic.Bool      // something found no space, or was evicted
	underWay atomic.Int64     // items that workers have
	waitsFor atomic.Value     // a string; see waitFor
	copy     *copyjob.Copy    // nil for a load; set before the first round
	partial  atomic.Int64     // bytes that were copied of files that are under way
	rewound  bool             // a copy goes over its files again, so its cursor is not committed; used as recheck is

	mu      sync.Mutex
	round   *loadjob.Tracker
	names   *jobfiles.Collector // of this round; nil before the first
	before  *loadjob.Progress   // the end of the first round, from the second on
	waiting []*work
	workers map[string]*jobWorker // by worker ID
	task    uint64                // number of the last task
	share   int64                 // of the bandwidth, for each worker
	paced   bool                  // the job has or had a limit of bandwidth
}

// errLost is why a task on a lost worker is broken off.
var errLost = errors.New("the worker is lost")

// What a running job may wait for.
const (
	waitList       = "a master that has its list of paths"
	waitLiveWorker = "a worker: none is live"
	waitAudit      = "workers to confirm what is cached"
	waitFinish     = "the last steps: removals, attributes and the manifest"
)

// waitFor tells watchers what the job waits for; "" that it does not.
func (r *jobRun) waitFor(what string) {
	if before, _ := r.waitsFor.Swap(what).(string); before != what {
		r.s.change.Notify()
	}
}

// work is an item on its way.
type work struct {
	item      *loadjob.Item
	attempts  int       // that failed
	notBefore time.Time // of the next one
	loaded    int64     // bytes that failed attempts fetched
	last      string    // the worker of the last one
	refused   bool      // the under-store refused the file to a worker
	holders   []string  // the workers that have it, if it is to have replicas
	partial   int64     // bytes that this attempt has copied so far
}

// jobWorker is what a run has on one worker.
type jobWorker struct {
	queue []*work
	tasks map[uint64]context.CancelCauseFunc
	avoid time.Time // it broke off: not before this
	// served says that it loaded something in this round, or found it cached.
	served bool

	share   int64 // of the bandwidth, as it was told
	told    time.Time
	telling bool
}

func newJobRun(s *Scheduler, job fsm.Job) *jobRun {
	r := &jobRun{s: s, job: job, wake: make(chan struct{}, 1), workers: make(map[string]*jobWorker)}
	j, _ := jobOf(job)                              // a state that is unknown runs as one that is not final
	r.round = loadjob.NewTracker(j, s.cfg.Job, nil) // for watchers, until the first round begins
	return r
}

// prepare reads what the masters keep of the job outside of its record, and begins the
// first round. The error is why nothing can be planned.
func (r *jobRun) prepare(ctx context.Context) error {
	list, listErr := r.s.Files.List(ctx, r.job.Spec.List)
	for try := 1; errs.KindOf(listErr) == errs.Unavailable && await.Sleep(ctx, r.s.Clock, backoff(try)) == nil; try++ {
		r.s.Log.Warn("a load job waits for a master that has its list", "job", r.job.ID, "error", listErr)
		r.waitFor(waitList)
		list, listErr = r.s.Files.List(ctx, r.job.Spec.List)
	}
	job, err := jobOf(r.job)
	job.Paths = append(job.Paths, list...)
	r.plan = job
	r.begin(job, r.s.resumeFailures(ctx, &r.job))
	if job.Files.Listed > 0 {
		r.began = job.Started // by another leader
	}
	return cmp.Or(err, listErr)
}

// begin makes ready for a round that goes on from what is known of the job.
func (r *jobRun) begin(job loadjob.Job, names *jobfiles.Collector) {
	r.began = r.s.Clock.Now()
	r.full.Store(job.Files.NoRoom > 0 || names.Failures().Held.Len() > 0)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.names = names
	r.round = loadjob.NewTracker(job, r.s.cfg.Job, func(f loadjob.Failure) { names.Add(failureRecord(f)) })
	if r.job.Spec.Copy == nil {
		r.recheck = loadjob.NewRecheck(job, r.round)
	}
	for _, w := range r.workers {
		w.served = false
	}
}

// tracker returns the bookkeeping of this round.
func (r *jobRun) tracker() *loadjob.Tracker {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.round
}

// collector returns the failures of this round; nil before the first.
func (r *jobRun) collector() *jobfiles.Collector {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.names
}

// again reports whether this is a further round.
func (r *jobRun) again() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.before != nil
}

// live returns the job as watchers see it. A further round is none of theirs.
func (r *jobRun) live() loadjob.Progress {
	r.mu.Lock()
	round, before := r.round, r.before
	r.mu.Unlock()
	if before != nil {
		return *before
	}
	p := round.Live()
	p.Bytes.Loaded += r.partial.Load()
	return p
}

// run moves the job on until it is final or the run is canceled.
func (r *jobRun) run(ctx context.Context) {
	defer r.wg.Wait()
	defer r.cancel()
	err := r.prepare(ctx)
	if r.job.Spec.Copy != nil {
		r.runCopy(ctx, err)
		return
	}
	job := r.plan
	for round := 1; ; round++ {
		if !r.load(ctx, job, err) {
			return
		}
		sure, space, err := r.audit(ctx)
		if err != nil {
			return
		}
		missed := r.recheck.Missed()
		if sure && (!space && !missed || round > 1) || round == maxRounds {
			r.finish(ctx, r.end(sure))
			return
		}
		r.s.Log.Info("a load job goes over its files once more", "job", r.job.ID, "workers_came_or_went", !sure, "found_room", space, "files_changed", missed)
		if !r.commit(ctx) {
			return
		}
		r.mu.Lock()
		if r.before == nil {
			p := r.round.Live()
			r.before = &p
		}
		r.mu.Unlock()
		job.Apply(loadjob.Progress{State: loadjob.Planning})
		r.begin(job, r.s.Files.Collect(job.ID))
	}
}

// load does one round: everything from the job's cursor on is listed and loaded,
// or fails, and then what was replaced meanwhile. It is false if the run is over.
// The error is why nothing can be planned.
func (r *jobRun) load(ctx context.Context, job loadjob.Job, err error) bool {
	emit := func(item *loadjob.Item) error { return r.add(ctx, item) }
	ok := r.pass(ctx, func() error {
		if err != nil {
			return err
		}
		return loadjob.Plan(ctx, job, r.s.newSource(), emit, r.tracker().Fail)
	})
	for recheck := r.recheck; ok && recheck.Next(); {
		ok = r.pass(ctx, func() error { return recheck.Plan(ctx, r.s.newSource(), emit) })
	}
	return ok
}

// pass runs the items that plan adds until all are done. It is false if the run is over.
func (r *jobRun) pass(ctx context.Context, plan func() error) bool {
	tracker := r.tracker()
	var planned atomic.Bool
	r.wg.Go(func() {
		if err := plan(); ctx.Err() == nil {
			tracker.Planned(err)
			planned.Store(true)
		}
		await.Poke(r.wake)
	})
	commit := time.NewTicker(r.s.cfg.JobCommitInterval)
	defer commit.Stop()
	for {
		changed := r.s.Members.Changed.Next()
		retry := r.dispatch(ctx)
		if planned.Load() && tracker.Idle() {
			return true
		}
		if !r.await(ctx, retry, changed, commit.C) {
			return false
		}
	}
}

// await waits until there may be something to do; false ends the run.
func (r *jobRun) await(ctx context.Context, retry time.Duration, changed <-chan struct{}, commit <-chan time.Time) bool {
	var later <-chan time.Time
	if retry > 0 {
		var stop func()
		later, stop = r.s.Clock.After(retry)
		defer stop()
	}
	select {
	case <-r.wake:
	case <-later:
	case <-changed:
	case <-commit:
		return r.commit(ctx)
	case <-ctx.Done():
		return false
	}
	return true
}

// add takes an item from the planner.
func (r *jobRun) add(ctx context.Context, item *loadjob.Item) error {
	tracker := r.tracker()
	if err := tracker.Wait(ctx); err != nil {
		return err
	}
	tracker.Add(item)
	if r.plan.Options.MetadataOnly { // the listing was all
		r.done(&work{item: item}, loadjob.Result{})
	} else {
		r.enqueue(&work{item: item})
	}
	return nil
}

// enqueue has a worker chosen for an item.
func (r *jobRun) enqueue(w *work) {
	r.mu.Lock()
	r.waiting = append(r.waiting, w)
	r.mu.Unlock()
	await.Poke(r.wake)
}

// commit commits the job's progress, if there is any; false ends the run. What
// comes after the first round is not progress.
func (r *jobRun) commit(ctx context.Context) bool {
	p := r.tracker().Snapshot()
	if r.again() || r.rewound || p == r.last {
		_ = r.collector().Flush(ctx) // what stays in memory is tried again, and told of, by the next commit
		return true
	}
	err := r.saveFailures(ctx, p)
	if err != nil {
		err = errs.E(errs.Unavailable, "write names of failures", "", errors.New(err.Error())) // its kind says nothing of the job
	} else {
		_, err = r.s.Raft.Apply(ctx, progressCommand(r.job.ID, p))
	}
	switch {
	case err == nil:
		r.last = p
	case final(err), errors.Is(err, errs.NotLeader):
		return false
	case ctx.Err() == nil:
		r.s.Log.Warn("progress of a load job was not committed", "job", r.job.ID, "error", err)
	}
	return true
}

// finish commits the final state; without success another leader, or this
// one, comes to the same end later.
func (r *jobRun) finish(ctx context.Context, p loadjob.Progress) {
	p.Finished = r.s.Clock.Now()
	r.saveLast(ctx, p)
	for try := 1; ; try++ {
		_, err := r.s.Raft.Apply(ctx, progressCommand(r.job.ID, p))
		if err == nil {
			r.s.Log.Info("load job ended", "job", r.job.ID, "state", p.State, "files", p.Files.Listed, "bytes", p.Bytes.Listed)
			return
		}
		if final(err) || errors.Is(err, errs.NotLeader) || ctx.Err() != nil {
			return
		}
		r.s.Log.Warn("end of a load job was not committed", "job", r.job.ID, "error", err)
		if await.Sleep(ctx, r.s.Clock, backoff(try)) != nil {
			return
		}
	}
}
