package scheduler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/copyjob"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/loadjob"
)

// A copy is planned, dispatched and counted as a load is. Its items are whole files, and package
// copyjob does what comes before and after them.

// StartCopy implements api.JobServiceServer.
func (s *Scheduler) StartCopy(ctx context.Context, r *api.StartCopyRequest) (*api.SubmitLoadReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	in := cmp.Or(r.GetCopy(), &api.CopySpec{})
	spec := &fsm.Copy{
		Source: fsm.Path(in.GetSource()), Target: fsm.Path(in.GetTarget()), Delete: in.GetDelete(),
		MaxDelete: in.MaxDelete, BackupDir: fsm.Path(in.GetBackupDir()), IgnoreETags: in.GetIgnoreEtags(),
	}
	spec.Account = s.Writing.Modes.For(ctx).Record()
	o := loadOptionsOf(r.GetOptions())
	err := o.Validate()
	if o.MetadataOnly || o.Replicas > 0 || o.Medium != "" || o.Fill {
		err = errs.Errorf(errs.Invalid, "a copy caches nothing, so it takes no options about the cache")
	}
	if err == nil && r.GetEvery() != "" {
		_, err = loadjob.Next(r.GetEvery(), s.Clock.Now())
	}
	if err == nil {
		_, err = copyjob.Check(ctx, s.Namespace, s.Writing.Stores, s.Raft.State(), *spec)
	}
	if err != nil {
		return nil, err
	}
	return s.submit(ctx, r.GetIdempotencyKey(), &fsm.SubmitJob{
		Paths: []fsm.Path{spec.Source}, Spec: fsm.Spec{Copy: spec, Options: fsm.Options(o)}, Repeat: fsm.Repeat{Every: r.GetEvery()},
	})
}

func copyProto(c *fsm.Copy) *api.CopySpec {
	if c == nil {
		return nil
	}
	return &api.CopySpec{
		Source: []byte(c.Source), Target: []byte(c.Target), Delete: c.Delete,
		MaxDelete: c.MaxDelete, BackupDir: []byte(c.BackupDir), IgnoreEtags: c.IgnoreETags,
	}
}

// runCopy is run for a copy. The error is why nothing can be planned.
func (r *jobRun) runCopy(ctx context.Context, err error) {
	spec, s, tracker := r.job.Spec.Copy, r.s, r.tracker()
	rights := r.job.Spec.Owner.Rights(s.Raft.State(), s.Secure())
	var refused error
	r.copy, refused = copyjob.New(ctx, copyjob.Deps{
		Writing: s.Writing, Namespace: s.Namespace, State: s.Raft.State, Worker: r.anyWorker,
		Pause: func(ctx context.Context, attempts int) error { return await.Sleep(ctx, s.Clock, backoff(attempts)) },
	}, copyjob.Job{Copy: *spec, Options: r.plan.Options, Started: r.plan.Started, Scope: r.plan.Scope(), Rights: rights})
	defer r.copy.Close()
	defer r.wg.Wait() // for the planner, which uses the copy
	defer r.cancel()
	job := loadjob.Job{ID: r.job.ID, Paths: []string{string(spec.Source)}, Cursor: r.plan.Cursor, WholeFiles: true}
	plan := func() error {
		if err := cmp.Or(err, refused); err != nil {
			return err
		}
		return loadjob.Plan(ctx, job, r.copy, func(item *loadjob.Item) error { return r.add(ctx, item) }, tracker.Fail)
	}
	if !r.pass(ctx, plan) || !r.commit(ctx) {
		return
	}
	again := func() bool {
		job.Cursor, r.rewound = loadjob.Cursor{}, true
		return r.pass(ctx, plan)
	}
	for r.copy.CatchUp(r.accounts(ctx)) {
		if !again() {
			return
		}
	}
	r.waitFor(waitFinish)
	if r.copy.Prune(ctx, r.accounts(ctx)) && !again() {
		return
	}
	r.copy.Finish(ctx, r.accounts(ctx))
	if p, _ := tracker.Finished(); ctx.Err() == nil {
		r.finish(ctx, p)
	}
}

func (r *jobRun) accounts(ctx context.Context) copyjob.Accounts {
	tracker := r.tracker()
	return copyjob.Accounts{
		Fail: tracker.Fail, Failed: func() bool { return tracker.Live().Files.Failed > 0 },
		Gone: func() int64 { return tracker.Live().Files.Gone },
		// Removals are counted before they are made: a later leader could not tell how many there were.
		Removing: func(t copyjob.Tally) {
			if r.job.Files.Removed == 0 {
				tracker.Removed(t.Files, t.Bytes)
				r.commit(ctx)
			}
		},
		NotRemoved: func(t copyjob.Tally) { tracker.Removed(-t.Files, -t.Bytes) },
	}
}

// anyWorker is copyjob.Deps.Worker.
func (r *jobRun) anyWorker(ctx context.Context) (api.CopyServiceClient, error) {
	for {
		changed := r.s.Members.Changed.Next()
		if live := r.s.Members.Live(); len(live) > 0 {
			conn, err := r.s.Workers.Conn(live[rand.N(len(live))])
			return api.NewCopyServiceClient(conn), err
		}
		if err := await.Receive(ctx, r.s.Raft.Stopping(), changed); err != nil {
			return nil, err
		}
	}
}

func fileOf(w *work) *copyjob.File { return w.item.Data.(*copyjob.File) } //nolint:forcetypeassert // a copy plans nothing else

// sendCopyTask sends a worker what a load task says, as a task of the copy.
func (r *jobRun) sendCopyTask(ctx context.Context, to members.Worker, task *api.LoadTask, items map[uint64]*work) (grpc.ServerStreamingClient[api.LoadResult], error) {
	conn, err := r.s.Workers.Conn(to)
	if err != nil {
		return nil, err
	}
	out := &api.CopyTask{JobId: task.GetJobId(), Verify: task.GetVerify(), Bandwidth: task.GetBandwidth(), IgnoreEtags: r.job.Spec.Copy.IgnoreETags}
	for _, in := range task.GetItems() {
		item := r.copy.Item(fileOf(items[in.GetNumber()]))
		item.Number, item.Ticket = in.GetNumber(), in.GetTicket()
		out.Items = append(out.Items, item)
	}
	return api.NewCopyServiceClient(conn).RunCopyTask(ctx, out)
}

// advance shows watchers that more of a large file was copied.
func (r *jobRun) advance(w *work, bytes int64) {
	w.partial += bytes
	r.partial.Add(bytes)
	r.s.change.Notify()
}

// copied takes the result of an attempt.
func (r *jobRun) copied(ctx context.Context, worker string, w *work, res *api.LoadResult) {
	r.advance(w, -w.partial)
	f, err := fileOf(w), errorOf(res)
	if res.GetWritten() || err != nil {
		r.copy.Wrote(f)
	}
	if err == nil {
		err = r.copy.CheckListed(ctx, f)
	}
	if err == nil {
		r.done(w, loadjob.Result{Loaded: res.GetLoadedBytes(), Cached: res.GetCachedBytes(), Written: res.GetWritten()})
		return
	}
	r.notCopied(ctx, worker, w, res.GetWritten(), err)
}

// backUp moves what a file is to replace to the backup directory, and has the file copied then.
func (r *jobRun) backUp(ctx context.Context, worker string, w *work) {
	if err := r.copy.BackUp(ctx, fileOf(w)); err != nil && ctx.Err() == nil {
		r.notCopied(ctx, worker, w, false, err)
	} else {
		r.enqueue(w)
	}
}

// notCopied tries a file again, or fails it. One that either side has changed is copied as it is now.
func (r *jobRun) notCopied(ctx context.Context, worker string, w *work, written bool, err error) {
	f, kind := fileOf(w), errs.KindOf(err)
	if written {
		if failure := r.copy.Distrust(ctx, f, kind == errs.Corrupt); failure != nil {
			err = fmt.Errorf("%w; it could not be removed: %s", err, failure.Error())
		}
	}
	changed := kind == errs.Stale || kind == errs.NotFound
	if changed { // it would count as gone
		err = errors.New(err.Error())
	}
	// Bytes that were damaged on their way come whole the next time.
	if w.last = worker; !changed && !namespace.Passing(err) && (kind != errs.Corrupt || w.attempts > 0) && !r.maybeAlone(w, err) {
		r.done(w, loadjob.Result{Err: err})
		return
	}
	if changed || kind == errs.Busy || written {
		version, failure := r.copy.Refresh(ctx, f)
		if failure != nil {
			r.done(w, loadjob.Result{Err: failure})
			return
		}
		r.tracker().Replace(w.item, version)
	}
	r.failed(w, loadjob.Result{Err: err})
}
