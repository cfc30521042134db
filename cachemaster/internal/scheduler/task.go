package scheduler

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/loadjob"
)

// start runs a task. The lock is held.
func (r *jobRun) start(ctx context.Context, to members.Worker, epoch uint64, batch []*work) {
	w := r.workers[to.ID]
	r.underWay.Add(int64(len(batch)))
	r.task++
	number := r.task
	ctx, cancel := context.WithCancelCause(ctx)
	w.tasks[number] = cancel
	r.wg.Go(func() {
		defer cancel(nil)
		err := r.runTask(ctx, to, number, epoch, batch)
		r.mu.Lock()
		delete(w.tasks, number)
		if err != nil {
			w.avoid = r.s.Clock.Now().Add(backoff(1))
		}
		r.mu.Unlock()
		await.Poke(r.wake)
	})
}

// runTask sends a task to a worker and takes its results in. An error says
// that the worker broke off; its items were put back.
func (r *jobRun) runTask(ctx context.Context, to members.Worker, number, epoch uint64, batch []*work) error {
	left := make(map[uint64]*work, len(batch))
	task := r.newTask()
	task.TaskId, task.PlacementEpoch = number, epoch
	expiry := r.s.Clock.Now().Add(r.s.cfg.TicketTTL).UTC().Truncate(time.Millisecond)
	for _, w := range batch {
		t := *w.item.Ticket
		t.Expiry = expiry // it may have waited for long
		b, err := t.AppendBinary(nil)
		if err != nil {
			r.underWay.Add(-1)
			r.done(w, loadjob.Result{Err: err})
			continue
		}
		left[w.item.Number] = w
		task.Items = append(task.Items, &api.LoadItem{
			Number: w.item.Number, Ticket: b, FirstBlock: w.item.FirstBlock, BlockCount: w.item.BlockCount, Replica: len(w.holders) > 0,
		})
	}
	err := r.follow(ctx, to, task, left)
	r.underWay.Add(-int64(len(left)))
	for _, w := range left {
		if r.copy != nil {
			r.advance(w, -w.partial)
			r.copy.Wrote(fileOf(w))
		}
	}
	if err == nil && len(left) > 0 {
		err = errs.E(errs.Unavailable, "", "", fmt.Errorf("the task ended with %d items open", len(left)))
	}
	if ctx.Err() != nil && !errors.Is(context.Cause(ctx), errLost) {
		return nil // the run ends; what was not done is planned again
	}
	for _, w := range left {
		w.last = to.ID
		r.failed(w, loadjob.Result{Err: errs.E(errs.Unavailable, "load on worker", to.ID, err)})
	}
	if err != nil {
		r.s.Log.Warn("a load task broke off", "job", r.job.ID, "worker", to.ID, "items", len(left), "error", err)
	}
	return err
}

// newTask returns a task without items.
func (r *jobRun) newTask() *api.LoadTask {
	task := &api.LoadTask{JobId: r.job.ID, Medium: r.plan.Options.Medium, Verify: r.plan.Options.Verify}
	if r.copy == nil {
		task.OpenJobs, task.JobsIndex = r.s.open()
		task.Places, task.Expected = r.places()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	task.Bandwidth = r.share
	return task
}

// maxExpected bounds the places that each task names.
const maxExpected = 100

// places returns all places where the job's files are, unless they are many, and
// those where it may come upon more of them in the cache: in the first round, unless
// it has many paths.
func (r *jobRun) places() (all, expected []*api.LoadPlace) {
	if len(r.plan.Paths)+len(r.plan.Patterns) > maxExpected {
		return nil, nil
	}
	var places []*api.LoadPlace
	for _, p := range r.plan.Roots() {
		for _, at := range namespace.Covering(r.s.Raft.State(), p) {
			places = append(places, &api.LoadPlace{MountId: at.Mount.ID, Path: []byte(at.Path)})
		}
	}
	if len(places) <= maxExpected {
		all = places
	}
	if !r.again() {
		expected = places[:min(len(places), maxExpected)]
	}
	return all, expected
}

// send gives a worker a task with these items.
func (r *jobRun) send(ctx context.Context, to members.Worker, task *api.LoadTask, items map[uint64]*work) (grpc.ServerStreamingClient[api.LoadResult], error) {
	if r.copy != nil {
		return r.sendCopyTask(ctx, to, task, items)
	}
	client, err := r.s.Workers.Client(to)
	if err != nil {
		return nil, err
	}
	return client.RunLoadTask(ctx, task)
}

// follow runs a task to its end and takes off left what has its result.
func (r *jobRun) follow(ctx context.Context, to members.Worker, task *api.LoadTask, left map[uint64]*work) error {
	stream, err := r.send(ctx, to, task, left)
	if err != nil {
		return err
	}
	var moves sync.WaitGroup
	defer moves.Wait()
	for {
		res, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		w := left[res.GetNumber()]
		if w == nil {
			continue
		}
		if res.GetPartial() {
			r.advance(w, res.GetLoadedBytes())
			continue
		}
		delete(left, res.GetNumber())
		r.underWay.Add(-1)
		switch {
		case r.copy == nil:
			r.loaded(to.ID, w, res)
		case r.copy.KeepsOld(fileOf(w)) && errors.Is(errorOf(res), errs.Exists):
			moves.Go(func() { r.backUp(ctx, to.ID, w) })
		default:
			r.copied(ctx, to.ID, w, res)
		}
	}
}

// errorOf returns why an item has failed; nil if it has not.
func errorOf(res *api.LoadResult) error {
	if res.GetErrorKind() == 0 && res.GetError() == "" {
		return nil
	}
	return errs.E(errs.Kind(min(res.GetErrorKind(), 1<<16-1)), "", "", errors.New(res.GetError()))
}

// loaded takes the result of an attempt to load an item.
func (r *jobRun) loaded(worker string, w *work, res *api.LoadResult) {
	result := loadjob.Result{Loaded: res.GetLoadedBytes(), Cached: res.GetCachedBytes(), Err: errorOf(res)}
	if errs.KindOf(result.Err) == errs.NoSpace && !res.GetByRule() {
		result.Err = errs.E(errs.NoSpace, "", "", &noSpaceError{worker: worker, err: errors.New(res.GetError())})
	}
	if result.Loaded+result.Cached > 0 {
		r.serves(worker)
	}
	switch {
	case result.Err == nil:
		r.loadedOn(worker, w, result)
	case namespace.Passing(result.Err) || r.maybeAlone(w, result.Err):
		w.last = worker
		r.failed(w, result)
	default:
		r.done(w, result)
	}
}

// maybeAlone reports whether the worker may be the only one that the under-store
// refuses, so that another is to try.
func (r *jobRun) maybeAlone(w *work, err error) bool {
	first := errs.KindOf(err) == errs.Permission && !w.refused && len(r.s.Members.Live()) > 1
	w.refused = w.refused || first
	return first
}

// serves notes that a worker has something of the job.
func (r *jobRun) serves(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.worker(id).served = true
}

// failed puts an item back for another attempt, or gives up.
func (r *jobRun) failed(w *work, result loadjob.Result) {
	w.attempts++
	if w.attempts >= r.s.cfg.ItemAttempts {
		r.done(w, result)
		return
	}
	w.loaded = max(w.loaded, result.Loaded)
	w.notBefore = r.s.Clock.Now().Add(backoff(w.attempts))
	r.enqueue(w)
}

// done ends an item. What an earlier attempt fetched is found in the cache by
// a later one, and was loaded by the job all the same.
func (r *jobRun) done(w *work, result loadjob.Result) {
	if _, ok := errors.AsType[*noSpaceError](result.Err); ok {
		r.full.Store(true)
	}
	carried := min(w.loaded, result.Cached)
	result.Number = w.item.Number
	result.Loaded += carried
	result.Cached -= carried
	r.tracker().Done(result)
	r.s.change.Notify()
	await.Poke(r.wake)
}
