package snapshots

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
)

// jobService adds the jobs and schedules of snapshots to those of loads and copies. Who may read
// the target may see one, and who may write it may cancel it.
type jobService struct {
	api.JobServiceServer

	s *Service
}

// Jobs returns a service that answers for snapshots, and passes all else on.
func (s *Service) Jobs(others api.JobServiceServer) api.JobServiceServer {
	return jobService{others, s}
}

// jobID is for a job or a schedule, whose numbers come from one counter. It is empty for 0.
func jobID(number uint64) string {
	if number == 0 {
		return ""
	}
	return authz.SnapshotJobPrefix + strconv.FormatUint(number, 10)
}

// numberOf is false for the ID of another kind of job.
func numberOf(id string) (uint64, bool) {
	digits, own := strings.CutPrefix(id, authz.SnapshotJobPrefix)
	number, _ := strconv.ParseUint(digits, 10, 64) // what is no number is not found
	return number, own
}

func mayRead(ctx context.Context, spec *api.SnapshotSpec) bool {
	return authz.CallerOf(ctx).Rights.May(access.Read, string(spec.GetTarget()))
}

// describe is nil for a job that removes a snapshot, or that the caller may not see.
func (v jobService) describe(ctx context.Context, t *tree.Tx, j tree.Snapshot) *api.Job {
	if !j.Exists() || j.GetRemoval() {
		return nil
	}
	info := v.s.describe(t, j, false)
	totals := info.GetTotals()
	out := &api.Job{
		Id: jobID(j.ID), Schedule: jobID(j.GetSchedule()), Paths: [][]byte{j.GetSource()}, StartedMs: info.GetTimeMs(), LeftOut: totals.GetLeftOut(),
		Snapshot: &api.SnapshotSpec{Source: j.GetSource(), Target: info.GetPath(), Clone: j.GetClone()},
		Files:    &api.JobSums{Listed: totals.GetFiles(), Loaded: info.GetDoneFiles()},
		Bytes:    &api.JobSums{Listed: totals.GetBytes(), Loaded: info.GetDoneBytes()},
	}
	switch {
	case !mayRead(ctx, out.GetSnapshot()):
		return nil
	case j.Creating():
		out.State = api.JobState_JOB_STATE_RUNNING
		return out
	case len(j.GetFailure()) == 0:
		out.State, out.Files.Loaded, out.Bytes.Loaded = api.JobState_JOB_STATE_SUCCEEDED, totals.GetFiles(), totals.GetBytes()
	case j.GetKind() == uint32(errs.Canceled):
		out.State = api.JobState_JOB_STATE_CANCELED
	default:
		out.State, out.Error = api.JobState_JOB_STATE_FAILED, convert.Reason(string(j.GetFailure()))
	}
	out.FinishedMs = cmp.Or(j.GetEndedNs(), v.s.Clock.Now().UnixNano()) / int64(time.Millisecond) // its tree may still be wiped
	return out
}

func (v jobService) find(ctx context.Context, id string) (j tree.Snapshot, out *api.Job, _ error) {
	number, _ := numberOf(id)
	err := v.s.read(ctx, func(t *tree.Tx) error {
		j = t.Job(number)
		if out = v.describe(ctx, t, j); out == nil {
			return errs.E(errs.NotFound, "look up job", id, nil)
		}
		return nil
	})
	return j, out, err
}

// GetJob implements api.JobServiceServer.
func (v jobService) GetJob(ctx context.Context, r *api.GetJobRequest) (*api.Job, error) {
	if _, own := numberOf(r.GetId()); !own {
		return v.JobServiceServer.GetJob(ctx, r)
	}
	_, out, err := v.find(ctx, r.GetId())
	return out, err
}

// ListJobs implements api.JobServiceServer.
func (v jobService) ListJobs(ctx context.Context, r *api.ListJobsRequest) (*api.ListJobsReply, error) {
	reply, err := v.JobServiceServer.ListJobs(ctx, r)
	if err != nil {
		return reply, err
	}
	err = v.s.Store.Trees(func(t *tree.Tx) error {
		for j := range t.Jobs() {
			if out := v.describe(ctx, t, j); out != nil {
				reply.Jobs = append(reply.Jobs, out)
			}
		}
		return nil
	})
	slices.SortStableFunc(reply.GetJobs(), func(a, b *api.Job) int { return cmp.Compare(b.GetStartedMs(), a.GetStartedMs()) })
	return reply, err
}

// WatchJob implements api.JobServiceServer.
func (v jobService) WatchJob(r *api.WatchJobRequest, stream grpc.ServerStreamingServer[api.Job]) error {
	number, own := numberOf(r.GetId())
	if !own {
		return v.JobServiceServer.WatchJob(r, stream)
	}
	for {
		_, out, err := v.find(stream.Context(), r.GetId())
		if err != nil {
			return err
		}
		if err := stream.Send(out); err != nil || out.GetFinishedMs() != 0 {
			return err
		}
		if _, err := v.s.WaitSnapshot(stream.Context(), &api.WaitSnapshotRequest{Id: number}); err != nil {
			return err
		}
	}
}

func (v jobService) mayChange(ctx context.Context, id uint64, target string) error {
	return cmp.Or(authz.CallerOf(ctx).Rights.Check(access.Write, target), v.s.Store.Trees(func(t *tree.Tx) error { return v.s.mayEnd(ctx, t, id) }))
}

// CancelJob implements api.JobServiceServer.
func (v jobService) CancelJob(ctx context.Context, r *api.CancelJobRequest) (*api.Job, error) {
	if _, own := numberOf(r.GetId()); !own {
		return v.JobServiceServer.CancelJob(ctx, r)
	}
	j, out, err := v.find(ctx, r.GetId())
	if err == nil {
		err = v.mayChange(ctx, j.ID, string(out.GetSnapshot().GetTarget()))
	}
	if err != nil {
		return nil, err
	}
	defer await.Poke(v.s.changed)
	if _, err := v.s.step(ctx, j.GetVolume(), failure(j.ID, errCanceled), nil); err != nil && !errors.Is(err, errs.Canceled) { // else it has ended
		return nil, err
	}
	if _, out, err = v.find(ctx, r.GetId()); err == nil && out.GetState() != api.JobState_JOB_STATE_CANCELED {
		return nil, errs.E(errs.Invalid, "cancel job", r.GetId(), errors.New("it has ended already"))
	}
	return out, err
}

// JobFailures implements api.JobServiceServer. A snapshot fails as a whole.
func (v jobService) JobFailures(ctx context.Context, r *api.JobFailuresRequest) (*api.JobFailuresReply, error) {
	if _, own := numberOf(r.GetId()); !own {
		return v.JobServiceServer.JobFailures(ctx, r)
	}
	_, _, err := v.find(ctx, r.GetId())
	return &api.JobFailuresReply{}, err
}

// RetryJob implements api.JobServiceServer.
func (v jobService) RetryJob(ctx context.Context, r *api.RetryJobRequest) (*api.SubmitLoadReply, error) {
	if _, own := numberOf(r.GetId()); !own {
		return v.JobServiceServer.RetryJob(ctx, r)
	}
	return nil, errs.Errorf(errs.Invalid, "a snapshot or clone is made whole or not at all").WithHint("repeat its command")
}

// SetJob implements api.JobServiceServer.
func (v jobService) SetJob(ctx context.Context, r *api.SetJobRequest) (*api.SetJobReply, error) {
	if _, own := numberOf(r.GetId()); !own {
		return v.JobServiceServer.SetJob(ctx, r)
	}
	return nil, errs.Errorf(errs.Invalid, "a snapshot or clone has no limits of its own").WithHint("`millrace ufs set` limits its under-store")
}

// schedules returns those that the caller may see.
func (v jobService) schedules(ctx context.Context) (all []*api.Schedule, _ error) {
	err := v.s.read(ctx, func(t *tree.Tx) error {
		last := make(map[uint64]uint64)
		for j := range t.Jobs() {
			if !j.GetRemoval() {
				last[j.GetSchedule()] = j.ID
			}
		}
		for _, sc := range t.Schedules() {
			out := &api.Schedule{
				Id: jobID(sc.ID), Paths: [][]byte{sc.GetSource()}, Every: sc.GetEvery(), NextMs: convert.Millis(nextRun(sc)), LastJob: jobID(last[sc.ID]), Owner: sc.GetOwner(),
				Snapshot: &api.SnapshotSpec{
					Source: sc.GetSource(), Target: []byte(v.s.absolute(sc.GetVolume(), string(sc.GetDir()))), Keep: sc.GetKeep(), Failure: convert.Reason(string(sc.GetFailure())),
				},
			}
			if err := v.s.checkOwner(sc); err != nil {
				out.Stopped, out.NextMs = convert.Reason(err.Error()), 0
			}
			if mayRead(ctx, out.GetSnapshot()) {
				all = append(all, out)
			}
		}
		return nil
	})
	return all, err
}

// ListSchedules implements api.JobServiceServer. Those of snapshots come last.
func (v jobService) ListSchedules(ctx context.Context, r *api.ListSchedulesRequest) (*api.ListSchedulesReply, error) {
	reply, err := v.JobServiceServer.ListSchedules(ctx, r)
	if err != nil {
		return reply, err
	}
	own, err := v.schedules(ctx)
	reply.Schedules = append(reply.Schedules, own...)
	return reply, err
}

// RemoveSchedule implements api.JobServiceServer.
func (v jobService) RemoveSchedule(ctx context.Context, r *api.RemoveScheduleRequest) (*api.RemoveScheduleReply, error) {
	number, own := numberOf(r.GetId())
	if !own {
		return v.JobServiceServer.RemoveSchedule(ctx, r)
	}
	request, result, err := v.s.answered(ctx, r.GetIdempotencyKey(), []byte(r.GetId()))
	if err != nil || result != nil {
		return &api.RemoveScheduleReply{}, err
	}
	all, err := v.schedules(ctx)
	i := slices.IndexFunc(all, func(sc *api.Schedule) bool { return sc.GetId() == r.GetId() })
	if i < 0 {
		return nil, cmp.Or[error](err, errs.E(errs.NotFound, "look up schedule", r.GetId(), nil))
	}
	dir := string(all[i].GetSnapshot().GetTarget())
	at, err := v.s.targetAt(dir)
	if err = cmp.Or(v.mayChange(ctx, number, dir), err); err == nil {
		_, err = v.s.step(ctx, at.Mount.ID, &api.TreeSnapshotStep{Id: number, Step: &api.TreeSnapshotStep_Unschedule{Unschedule: true}}, request)
	}
	return &api.RemoveScheduleReply{LastJob: all[i].GetLastJob()}, err
}
