package cachemaster

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/jobfiles"
	"millrace/internal/errs"
	"millrace/internal/feature"
	"millrace/internal/rpcconn"
	"millrace/loadjob"
)

// watchInterval is the time between two messages of WatchJob.
const watchInterval = 500 * time.Millisecond

// jobService runs load jobs.
type jobService struct {
	api.UnimplementedJobServiceServer

	m *Master
}

func (m *Master) serveJobs(s *grpc.Server) {
	api.RegisterJobServiceServer(s, &jobService{m: m})
	api.RegisterJobFileServiceServer(s, &jobFileService{dir: m.jobs.files.Dir})
}

// record returns what is committed of a job, and its run if it has one here.
func (s *jobService) record(id string) (fsm.Job, *jobRun, error) {
	r := s.m.jobs.live(id) // before the record: one that ends then is final there
	j, ok := s.m.store.State().Jobs[id]
	if !ok {
		return j, nil, errs.E(errs.NotFound, "look up load job", id, nil)
	}
	return j, r, nil
}

// lookUp is record at the beginning of a call.
func (s *jobService) lookUp(ctx context.Context, id string) (fsm.Job, *jobRun, error) {
	if _, err := s.m.begin(ctx, 0); err != nil {
		return fsm.Job{}, nil, err
	}
	return s.record(id)
}

// job describes a job by its ID.
func (s *jobService) job(id string) (*api.Job, error) {
	j, r, err := s.record(id)
	if err != nil {
		return nil, err
	}
	return s.describe(j, r), nil
}

// describe says what is committed of a job and, while it has a run here, what was done
// since.
func (s *jobService) describe(j fsm.Job, r *jobRun) *api.Job {
	out := &api.Job{
		Id: j.ID, StartedMs: j.StartedMillis, FinishedMs: j.FinishedMillis, LeftOut: s.m.jobs.leftOut(&j, r),
		Paths: convertAll[[]byte](slices.Concat(j.Paths, j.Spec.Patterns)), ListPaths: int64(j.Spec.ListPaths),
		Options: loadOptionsProto(j.Spec.Options), Schedule: j.Spec.Schedule, RoomBytes: s.m.members.room(j.Spec.Options.Medium),
		Owner: string(s.m.jobs.owners.of(j.ID, &j.Spec)),
	}
	files, bytes := j.Files, j.Bytes
	var state loadjob.State
	if state.UnmarshalText([]byte(j.State)) == nil {
		out.State = stateProto(state)
	}
	if !j.Final() {
		out.Waiting = s.m.jobs.waiting(j.ID, r)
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
func (s *jobService) JobFailures(ctx context.Context, r *api.JobFailuresRequest) (*api.JobFailuresReply, error) {
	j, run, err := s.lookUp(ctx, r.GetId())
	if err != nil {
		return nil, err
	}
	names, err := s.m.jobs.failures(ctx, &j, run)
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
	for f, err := range s.m.jobs.files.Each(ctx, skip, names.Told, names.Held) {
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
func (s *jobService) SetJob(ctx context.Context, r *api.SetJobRequest) (*api.SetJobReply, error) {
	if _, err := s.m.begin(ctx, 0); err != nil {
		return nil, err
	}
	limits := loadjob.Options{Bandwidth: r.GetBandwidth(), Concurrency: int(r.GetConcurrency())}
	if err := cmp.Or(limits.Validate(), s.m.store.State().CanSet(r.GetId())); err != nil {
		return nil, err
	}
	if err := s.m.useFeatures(ctx, feature.LoadOptions); err != nil {
		return nil, err
	}
	_, err := s.m.raft.apply(ctx, fsm.Command{SetJob: &fsm.SetJob{ID: r.GetId(), Bandwidth: r.Bandwidth, Concurrency: r.Concurrency}})
	return &api.SetJobReply{}, err
}

// newestFirst orders jobs. IDs sort by time.
func newestFirst(a, b fsm.Job) int { return cmp.Compare(b.ID, a.ID) }

// GetJob implements api.JobServiceServer.
func (s *jobService) GetJob(ctx context.Context, r *api.GetJobRequest) (*api.Job, error) {
	if _, err := s.m.begin(ctx, 0); err != nil {
		return nil, err
	}
	return s.job(r.GetId())
}

// ListJobs implements api.JobServiceServer.
func (s *jobService) ListJobs(ctx context.Context, _ *api.ListJobsRequest) (*api.ListJobsReply, error) {
	if _, err := s.m.begin(ctx, 0); err != nil {
		return nil, err
	}
	var jobs []fsm.Job
	for _, j := range s.m.store.State().Jobs {
		jobs = append(jobs, j)
	}
	slices.SortFunc(jobs, newestFirst)
	reply := &api.ListJobsReply{}
	size := 0
	for _, j := range jobs {
		p := s.describe(j, s.m.jobs.live(j.ID))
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
func (s *jobService) WatchJob(r *api.WatchJobRequest, stream grpc.ServerStreamingServer[api.Job]) error {
	ctx := stream.Context()
	if _, err := s.m.begin(ctx, 0); err != nil {
		return err
	}
	for {
		changed, ended := s.m.jobs.change.next(), s.m.jobs.ended.next()
		if !s.m.leading.Load() {
			return s.m.raft.notLeader()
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
		if err := wait(ctx, s.m.stopping, changed); err != nil {
			return err
		}
	}
}

// pause waits between two messages about a job, until it has come to its end,
// which is worth a message at once. ended is of before the last look at it.
func (s *jobService) pause(ctx context.Context, id string, ended <-chan struct{}) error {
	pause := time.NewTimer(s.m.jobs.watchEvery)
	defer pause.Stop()
	for {
		select {
		case <-pause.C:
			return nil
		case <-ended:
		case <-s.m.stopping:
			return errs.E(errs.Unavailable, "watch", "", errStopping)
		case <-ctx.Done():
			return ctx.Err()
		}
		ended = s.m.jobs.ended.next()
		if j, ok := s.m.store.State().Jobs[id]; !ok || j.Final() {
			return nil
		}
	}
}

// wait waits for ch, the end of ctx, or that of the master.
func wait[T any](ctx context.Context, stopping <-chan struct{}, ch <-chan T) error {
	select {
	case <-ch:
		return nil
	case <-stopping:
		return errs.E(errs.Unavailable, "watch", "", errStopping)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// CancelJob implements api.JobServiceServer.
func (s *jobService) CancelJob(ctx context.Context, r *api.CancelJobRequest) (*api.Job, error) {
	if _, err := s.m.begin(ctx, 0); err != nil {
		return nil, err
	}
	run := s.m.jobs.live(r.GetId())
	rec, ok := s.m.store.State().Jobs[r.GetId()]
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
	p.State, p.Finished, p.Error = loadjob.Canceled, s.m.now(), ""
	c := progressCommand(job.ID, p)
	names, err := s.m.jobs.failures(ctx, &rec, run)
	if err == nil && !rec.Final() {
		err = s.m.jobs.files.PutFailures(ctx, new(c.ProgressJob.Onto(rec)), names)
	}
	if err != nil {
		s.m.log.Warn("a load job is canceled without the names of what has failed", "job", job.ID, "error", err)
	}
	_, err = s.m.raft.apply(ctx, c)
	if err != nil && !final(err) {
		return nil, err
	}
	out, lookErr := s.job(r.GetId())
	if lookErr != nil {
		return nil, lookErr
	}
	if out.GetState() != api.JobState_JOB_STATE_CANCELED {
		return nil, errs.E(errs.Invalid, "cancel load job", job.ID, errors.New("it has ended already"))
	}
	return out, nil
}
