package scheduler

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/jobfiles"
	"millrace/internal/errs"
	"millrace/internal/rpcconn"
	"millrace/loadjob"
)

// record returns what is committed of a job, and its run if it has one here.
func (s *Scheduler) record(id string) (fsm.Job, *jobRun, error) {
	r := s.live(id) // before the record: one that ends then is final there
	j, ok := s.Raft.State().Jobs[id]
	if !ok {
		return j, nil, errs.E(errs.NotFound, "look up load job", id, nil)
	}
	return j, r, nil
}

// lookUp is record at the beginning of a call.
func (s *Scheduler) lookUp(ctx context.Context, id string) (fsm.Job, *jobRun, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return fsm.Job{}, nil, err
	}
	return s.record(id)
}

// job describes a job by its ID.
func (s *Scheduler) job(id string) (*api.Job, error) {
	j, r, err := s.record(id)
	if err != nil {
		return nil, err
	}
	return s.describe(j, r), nil
}

// describe says what is committed of a job and, while it has a run here, what was done
// since.
func (s *Scheduler) describe(j fsm.Job, r *jobRun) *api.Job {
	out := &api.Job{
		Id: j.ID, StartedMs: j.StartedMillis, FinishedMs: j.FinishedMillis, LeftOut: s.leftOut(&j, r),
		Paths: convert.Paths[[]byte](slices.Concat(j.Paths, j.Spec.Patterns)), ListPaths: int64(j.Spec.ListPaths),
		Options: loadOptionsProto(j.Spec.Options), Schedule: j.Spec.Schedule, RoomBytes: s.Members.Capacity(j.Spec.Options.Medium),
		Owner: string(j.Spec.Owner), Copy: copyProto(j.Spec.Copy),
	}
	if j.Spec.Copy != nil { // which needs no space in the cache
		out.RoomBytes = 0
	}
	files, bytes := j.Files, j.Bytes
	var state loadjob.State
	if state.UnmarshalText([]byte(j.State)) == nil {
		out.State = stateProto(state)
	}
	if !j.Final() {
		out.Waiting = s.waiting(j.ID, r)
	}
	switch {
	case j.Final():
		out.Error = j.Error
	case r != nil:
		p := r.live()
		files, bytes, out.State = fsm.Sums(p.Files), fsm.Sums(p.Bytes), stateProto(p.State)
	}
	out.Files, out.Bytes = sumsProto(files), sumsProto(bytes)
	return out
}

// The names of one JobFailures reply take so many bytes at most, and each so many beside
// its texts.
const (
	maxFailuresReply = 1 << 20
	failureOverhead  = 40
)

// JobFailures implements api.JobServiceServer.
func (s *Scheduler) JobFailures(ctx context.Context, r *api.JobFailuresRequest) (*api.JobFailuresReply, error) {
	j, run, err := s.lookUp(ctx, r.GetId())
	if err != nil {
		return nil, err
	}
	names, err := s.failures(ctx, &j, run)
	// A master that is away may have them. Until then they count as unnamed, and the job can be shown.
	if err != nil && errs.KindOf(err) != errs.Unavailable {
		return nil, err
	}
	if !j.Final() {
		names.Held = jobfiles.Sequence{}
	}
	reply, size, skip := &api.JobFailuresReply{List: names.ID}, 0, 0
	if r.GetList() == names.ID {
		skip = int(min(r.GetAfter(), jobfiles.MaxPaths))
	}
	for f, err := range s.Files.Each(ctx, skip, names.Told, names.Held) {
		if err != nil {
			return nil, err
		}
		if size += len(f.Path) + len(f.Reason) + failureOverhead; size > maxFailuresReply {
			reply.More = true
			break
		}
		reply.Failures = append(reply.Failures, &api.JobFailure{Path: []byte(f.Path), Error: f.Reason, LeftOut: f.LeftOut})
	}
	return reply, nil
}

// SetJob implements api.JobServiceServer.
func (s *Scheduler) SetJob(ctx context.Context, r *api.SetJobRequest) (*api.SetJobReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	limits := loadjob.Options{Bandwidth: r.GetBandwidth(), Concurrency: int(r.GetConcurrency())}
	if err := cmp.Or(limits.Validate(), s.Raft.State().CanSet(r.GetId())); err != nil {
		return nil, err
	}
	_, err := s.Raft.Apply(ctx, fsm.Command{SetJob: &fsm.SetJob{ID: r.GetId(), Bandwidth: r.Bandwidth, Concurrency: r.Concurrency}})
	return &api.SetJobReply{}, err
}

// GetJob implements api.JobServiceServer.
func (s *Scheduler) GetJob(ctx context.Context, r *api.GetJobRequest) (*api.Job, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	return s.job(r.GetId())
}

// ListJobs implements api.JobServiceServer.
func (s *Scheduler) ListJobs(ctx context.Context, _ *api.ListJobsRequest) (*api.ListJobsReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	// The newest first: IDs sort by time.
	jobs := slices.SortedFunc(maps.Values(s.Raft.State().Jobs), func(a, b fsm.Job) int { return cmp.Compare(b.ID, a.ID) })
	reply := &api.ListJobsReply{}
	size := 0
	for _, j := range jobs {
		p := s.describe(j, s.live(j.ID))
		for _, path := range p.GetPaths() {
			size += len(path)
		}
		if size > rpcconn.MaxMessage/2 {
			break // jobs of megabytes of paths: the newest must do
		}
		reply.Jobs = append(reply.Jobs, p)
	}
	return reply, nil
}

// WatchJob implements api.JobServiceServer.
func (s *Scheduler) WatchJob(r *api.WatchJobRequest, stream grpc.ServerStreamingServer[api.Job]) error {
	ctx := stream.Context()
	if err := s.Raft.Confirm(ctx); err != nil {
		return err
	}
	for {
		changed, ended := s.change.Next(), s.ended.Next()
		if !s.Raft.Leading() {
			return s.Raft.NotLeader()
		}
		j, err := s.job(r.GetId())
		if err != nil {
			return err
		}
		if err := stream.Send(j); err != nil {
			return err
		}
		if j.GetFinishedMs() != 0 {
			return nil
		}
		if err := s.pause(ctx, r.GetId(), ended); err != nil {
			return err
		}
		if err := await.Receive(ctx, s.Raft.Stopping(), changed); err != nil {
			return err
		}
	}
}

// pause waits between two messages about a job, until it has come to its end,
// which is worth a message at once. ended was taken before the job was last read.
func (s *Scheduler) pause(ctx context.Context, id string, ended <-chan struct{}) error {
	pause := time.NewTimer(s.WatchInterval)
	defer pause.Stop()
	for {
		select {
		case <-pause.C:
			return nil
		case <-ended:
		case <-s.Raft.Stopping():
			return errs.E(errs.Unavailable, "watch", "", await.ErrStopping)
		case <-ctx.Done():
			return ctx.Err()
		}
		ended = s.ended.Next()
		if j, ok := s.Raft.State().Jobs[id]; !ok || j.Final() {
			return nil
		}
	}
}

// CancelJob implements api.JobServiceServer.
func (s *Scheduler) CancelJob(ctx context.Context, r *api.CancelJobRequest) (*api.Job, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	run := s.live(r.GetId())
	rec, ok := s.Raft.State().Jobs[r.GetId()]
	if !ok {
		return nil, errs.E(errs.NotFound, "cancel load job", r.GetId(), nil)
	}
	job, err := jobOf(rec)
	if err != nil {
		return nil, err
	}
	p := loadjob.Progress{Cursor: job.Cursor, Files: job.Files, Bytes: job.Bytes}
	if run != nil {
		p = run.live()
	}
	p.State, p.Finished, p.Error = loadjob.Canceled, s.Clock.Now(), ""
	c := progressCommand(job.ID, p)
	names, err := s.failures(ctx, &rec, run)
	if err == nil && !rec.Final() {
		err = s.Files.PutFailures(ctx, new(c.ProgressJob.Onto(rec)), names)
	}
	if err != nil {
		s.Log.Warn("a load job is canceled without the names of what has failed", "job", job.ID, "error", err)
	}
	_, err = s.Raft.Apply(ctx, c)
	if err != nil && !final(err) {
		return nil, err
	}
	out, lookupErr := s.job(r.GetId())
	if lookupErr != nil {
		return nil, lookupErr
	}
	if out.GetState() != api.JobState_JOB_STATE_CANCELED {
		return nil, errs.E(errs.Invalid, "cancel load job", job.ID, errors.New("it has ended already"))
	}
	return out, nil
}

// ListSchedules implements api.JobServiceServer.
func (s *Scheduler) ListSchedules(ctx context.Context, _ *api.ListSchedulesRequest) (*api.ListSchedulesReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	st, reply := s.Raft.State(), &api.ListSchedulesReply{}
	for _, id := range slices.Sorted(maps.Keys(st.Schedules)) {
		sc := st.Schedules[id]
		out := &api.Schedule{
			Id: id, Paths: convert.Paths[[]byte](slices.Concat(sc.Paths, sc.Spec.Patterns)), ListPaths: int64(sc.Spec.ListPaths),
			Options: loadOptionsProto(sc.Spec.Options), Every: sc.Repeat.Every, OnChange: sc.Repeat.OnChange,
			NextMs: convert.Millis(nextRun(&sc)), LastJob: sc.LastJob, Owner: string(sc.Spec.Owner), Copy: copyProto(sc.Spec.Copy),
		}
		if out.Stopped = s.stopped(st, &sc); out.Stopped != "" {
			out.NextMs = 0
		}
		reply.Schedules = append(reply.Schedules, out)
	}
	return reply, nil
}

// RemoveSchedule implements api.JobServiceServer.
func (s *Scheduler) RemoveSchedule(ctx context.Context, r *api.RemoveScheduleRequest) (*api.RemoveScheduleReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	result, err := s.Raft.Apply(ctx, fsm.Command{Key: r.GetIdempotencyKey(), RemoveSchedule: &fsm.RemoveSchedule{ID: r.GetId()}})
	return &api.RemoveScheduleReply{LastJob: result.JobID}, err
}
