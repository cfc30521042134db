package scheduler

import (
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/convert"
	"millrace/loadjob"
)

// jobOf makes a job of its record, without the paths of its list.
func jobOf(j fsm.Job) (loadjob.Job, error) {
	out := loadjob.Job{
		ID: j.ID, Cursor: loadjob.Cursor{PathIndex: j.Cursor.PathIndex, After: string(j.Cursor.After)},
		Files: loadjob.Sums(j.Files), Bytes: loadjob.Sums(j.Bytes), Error: j.Error,
		Started: convert.Time(j.StartedMillis), Finished: convert.Time(j.FinishedMillis),
		Paths: convert.Paths[string](j.Paths), Patterns: convert.Paths[string](j.Spec.Patterns),
		Within: convert.Paths[string](j.Spec.Within), Options: loadjob.Options(j.Spec.Options), MayBeGone: j.Spec.MayBeGone,
	}
	err := out.State.UnmarshalText([]byte(j.State))
	return out, err
}

// progressCommand makes the command that moves a job on.
func progressCommand(id string, p loadjob.Progress) fsm.Command {
	return fsm.Command{ProgressJob: &fsm.ProgressJob{
		ID: id, State: p.State.String(), Cursor: fsm.Cursor{PathIndex: p.Cursor.PathIndex, After: fsm.Path(p.Cursor.After)},
		Files: fsm.Sums(p.Files), Bytes: fsm.Sums(p.Bytes), Error: p.Error, FinishedMillis: convert.Millis(p.Finished),
	}}
}

func sumsProto(s fsm.Sums) *api.JobSums {
	return &api.JobSums{Listed: s.Listed, Loaded: s.Loaded, AlreadyCached: s.AlreadyCached, Failed: s.Failed, Gone: s.Gone, NoRoom: s.NoRoom, Removed: s.Removed}
}

func stateProto(s loadjob.State) api.JobState {
	switch s {
	case loadjob.Planning:
		return api.JobState_JOB_STATE_PLANNING
	case loadjob.Running:
		return api.JobState_JOB_STATE_RUNNING
	case loadjob.Succeeded:
		return api.JobState_JOB_STATE_SUCCEEDED
	case loadjob.Failed:
		return api.JobState_JOB_STATE_FAILED
	case loadjob.Canceled:
		return api.JobState_JOB_STATE_CANCELED
	}
	return api.JobState_JOB_STATE_UNSPECIFIED
}

func loadOptionsOf(o *api.LoadOptions) loadjob.Options {
	return loadjob.Options{
		Include: o.GetInclude(), Exclude: o.GetExclude(), MinSize: o.GetMinSize(), MaxSize: o.GetMaxSize(),
		NewerThan: time.Duration(o.GetNewerThanMs()) * time.Millisecond, OlderThan: time.Duration(o.GetOlderThanMs()) * time.Millisecond,
		MetadataOnly: o.GetMetadataOnly(), Replicas: int(o.GetReplicas()), Medium: o.GetMedium(), Verify: o.GetVerify(), Fill: o.GetFill(),
		Bandwidth: o.GetBandwidth(), Concurrency: int(o.GetConcurrency()),
	}
}

func loadOptionsProto(o fsm.Options) *api.LoadOptions {
	return &api.LoadOptions{
		Include: o.Include, Exclude: o.Exclude, MinSize: o.MinSize, MaxSize: o.MaxSize,
		NewerThanMs: o.NewerThan.Milliseconds(), OlderThanMs: o.OlderThan.Milliseconds(),
		MetadataOnly: o.MetadataOnly, Replicas: int64(o.Replicas), Medium: o.Medium, Verify: o.Verify, Fill: o.Fill,
		Bandwidth: o.Bandwidth, Concurrency: int64(o.Concurrency),
	}
}
