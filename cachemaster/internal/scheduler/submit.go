package scheduler

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/glob"
	"millrace/loadjob"
)

// The bounds of the paths that stand in a job's record. More of them are a list.
const (
	maxJobPaths      = 1000
	maxJobPathsBytes = 1 << 20
)

const opSubmit = "submit load job"

func refuseLoad(format string, a ...any) *errs.Error {
	return errs.E(errs.Invalid, opSubmit, "", fmt.Errorf(format, a...))
}

// PutList implements api.JobServiceServer.
func (s *Scheduler) PutList(ctx context.Context, r *api.PutListRequest) (*api.PutListReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	parts, err := s.putList(ctx, convert.Paths[string](r.GetPaths()))
	return &api.PutListReply{Parts: parts}, err
}

func (s *Scheduler) putList(ctx context.Context, paths []string) (parts []string, err error) {
	if err := checkPaths(paths); err != nil {
		return nil, err
	}
	return s.Files.PutList(ctx, paths)
}

func checkPaths(paths []string) error {
	for _, p := range paths {
		if err := namespace.CheckPath(p); err != nil {
			return errs.Wrap(err, opSubmit, "")
		}
	}
	return nil
}

// StartLoad implements api.JobServiceServer. Whether the paths exist is found by the
// planner.
func (s *Scheduler) StartLoad(ctx context.Context, r *api.StartLoadRequest) (*api.SubmitLoadReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	if err := s.checkLoad(r); err != nil {
		return nil, err
	}
	list, err := s.Files.List(ctx, r.GetList())
	if err != nil {
		return nil, err
	}
	names, patterns, err := s.sortGlobs(ctx, convert.Paths[string](r.GetGlobs()))
	if err != nil {
		return nil, err
	}
	if len(list) > 0 && (len(patterns) > 0 || r.GetOnChange()) {
		return nil, refuseLoad("a load with patterns, or one that follows changes, has %d paths at most", maxJobPaths).
			WithHint("name their directories, or make two loads")
	}
	roots, err := authz.CallerOf(ctx).ListRoots(list, patterns)
	if err != nil {
		return nil, err
	}
	return s.submit(ctx, r.GetIdempotencyKey(), &fsm.SubmitJob{
		Paths:  append(convert.Paths[fsm.Path](r.GetPaths()), names...),
		Spec:   fsm.Spec{List: r.GetList(), ListPaths: len(list), ListRoots: roots, Patterns: patterns, Options: fsm.Options(loadOptionsOf(r.GetOptions()))},
		Repeat: fsm.Repeat{Every: r.GetEvery(), OnChange: r.GetOnChange()},
	})
}

// checkLoad refuses a load that is wrong in itself, or that these workers cannot do.
func (s *Scheduler) checkLoad(r *api.StartLoadRequest) error {
	paths := convert.Paths[string](slices.Concat(r.GetPaths(), r.GetGlobs()))
	if n := len(paths); n+len(r.GetList()) == 0 || n > maxJobPaths {
		return refuseLoad("%d paths, want 1 to %d", n, maxJobPaths)
	}
	if size := fsm.TextBytes(paths); size > maxJobPathsBytes {
		return refuseLoad("%d bytes of paths, at most %d are allowed", size, maxJobPathsBytes)
	}
	if r.GetEvery() != "" {
		if _, err := loadjob.Next(r.GetEvery(), s.Clock.Now()); err != nil {
			return err
		}
	}
	o := loadOptionsOf(r.GetOptions())
	if err := errors.Join(checkPaths(paths), o.Validate()); err != nil {
		return err
	}
	if n := len(s.Raft.State().Placement().Workers); o.Replicas > max(n, 1) {
		return refuseLoad("%d replicas need as many workers, and the cluster has %d", o.Replicas, n)
	}
	for _, w := range s.Members.Workers() {
		has := slices.ContainsFunc(w.GetTiers(), func(t *api.Tier) bool { return t.GetMedium() == o.Medium })
		if o.Medium != "" && w.GetState() == members.Live && !has {
			return refuseLoad("worker %s has no cache directory of the medium %s", w.GetId(), o.Medium).WithHint("`millrace status` shows the media")
		}
	}
	return nil
}

// sortGlobs tells patterns from names that only look like them, as "a[1].jpg" does. What
// is there under its name is no pattern.
func (s *Scheduler) sortGlobs(ctx context.Context, globs []string) (names, patterns []fsm.Path, err error) {
	isPattern := make([]bool, len(globs))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(lookupsAtOnce)
	for i, p := range globs {
		g.Go(func() error {
			if !glob.Is(p) {
				return nil
			}
			_, err := s.Namespace.Stat(ctx, p, true)
			if namespace.Passing(err) {
				return err
			}
			isPattern[i] = err != nil
			return nil
		})
	}
	err = g.Wait()
	for i, p := range globs {
		if isPattern[i] {
			patterns = append(patterns, fsm.Path(p))
		} else {
			names = append(names, fsm.Path(p))
		}
	}
	return names, patterns, err
}

// submit commits a job, which starts now.
func (s *Scheduler) submit(ctx context.Context, key string, c *fsm.SubmitJob) (_ *api.SubmitLoadReply, err error) {
	c.StartedMillis = s.Clock.Now().UnixMilli()
	if c.ID, err = s.Raft.NewID(); err != nil {
		return nil, err
	}
	c.Spec.Owner = authz.OwnerOf(ctx)
	result, err := s.Raft.Apply(ctx, fsm.Command{Key: key, SubmitJob: c})
	return &api.SubmitLoadReply{Id: result.JobID}, err
}

// RetryJob implements api.JobServiceServer.
func (s *Scheduler) RetryJob(ctx context.Context, r *api.RetryJobRequest) (*api.SubmitLoadReply, error) {
	j, _, err := s.lookUp(ctx, r.GetId())
	if err != nil {
		return nil, err
	}
	paths, patterns, err := s.failedOf(ctx, &j)
	if err != nil {
		return nil, errs.Wrap(err, "retry load job", j.ID)
	}
	c := &fsm.SubmitJob{Spec: fsm.Spec{Patterns: patterns, Within: within(j.Paths, j.Spec), Options: j.Spec.Options, Copy: j.Spec.Copy}}
	// The same files match the filters, though they have grown older.
	for _, age := range []*time.Duration{&c.Spec.Options.NewerThan, &c.Spec.Options.OlderThan} {
		if *age > 0 {
			*age += max(s.Clock.Now().Sub(convert.Time(j.StartedMillis)), 0)
		}
	}
	if len(paths) <= maxJobPaths && fsm.TextBytes(paths) <= maxJobPathsBytes {
		c.Paths = convert.Paths[fsm.Path](paths)
	} else if c.Spec.List, err = s.putList(ctx, paths); err != nil {
		return nil, err
	}
	if len(c.Spec.List) > 0 {
		c.Spec.ListPaths, c.Spec.ListRoots = len(paths), convert.Paths[fsm.Path](authz.JobRoots(j.Paths, j.Spec))
	}
	return s.submit(ctx, r.GetIdempotencyKey(), c)
}

// failedOf returns all paths and patterns that failed in a job that has ended.
func (s *Scheduler) failedOf(ctx context.Context, j *fsm.Job) (paths []string, patterns []fsm.Path, err error) {
	again := "load the same paths again: that fetches only what is missing"
	if j.Spec.Copy != nil {
		again = "run the same copy again: that copies only what is missing"
	}
	switch {
	case !j.Final():
		return nil, nil, errs.E(errs.Invalid, "", "", errors.New("it has not ended")).WithHint("wait for it: millrace jobs watch " + j.ID)
	case j.Files.Failed == 0:
		return nil, nil, errs.E(errs.Invalid, "", "", errors.New("no file of it has failed")).WithHint(again)
	}
	names, err := s.failures(ctx, j, nil)
	if err != nil {
		return nil, nil, err
	}
	for f, err := range s.Files.Each(ctx, 0, names.Told, names.Held) {
		switch {
		case err != nil:
			return nil, nil, err
		case slices.Contains(j.Spec.Patterns, f.Path):
			patterns = append(patterns, f.Path)
		case !f.LeftOut && namespace.CheckPath(string(f.Path)) == nil:
			paths = append(paths, string(f.Path))
		}
	}
	if n := int64(len(paths) + len(patterns)); n < j.Files.Failed {
		return nil, nil, errs.E(errs.Invalid, "", "", fmt.Errorf("only %d of its %d failures are known by name", n, j.Files.Failed)).WithHint(again)
	}
	return paths, patterns, nil
}
