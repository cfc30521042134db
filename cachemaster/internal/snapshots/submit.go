package snapshots

import (
	"context"
	"errors"
	"fmt"

	"millrace/api"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/ufs"
)

const (
	share     = api.SnapshotMethod_SNAPSHOT_METHOD_SHARE
	versions  = api.SnapshotMethod_SNAPSHOT_METHOD_VERSIONS
	copying   = api.SnapshotMethod_SNAPSHOT_METHOD_COPY
	reference = api.SnapshotMethod_SNAPSHOT_METHOD_REFERENCE
	automatic = api.SnapshotMethod_SNAPSHOT_METHOD_UNSPECIFIED
)

// plan is a job that was checked.
type plan struct {
	job    *api.TreeSnapshot
	target namespace.Place
	reason string // why versions are not possible
}

// CreateSnapshot implements api.SnapshotServiceServer.
func (s *Service) CreateSnapshot(ctx context.Context, r *api.CreateSnapshotRequest) (*api.CreateSnapshotReply, error) {
	request, result, err := s.answered(ctx, r.GetIdempotencyKey(), r.GetPath())
	if err != nil || result != nil {
		return &api.CreateSnapshotReply{Id: result.GetId()}, err
	}
	target, schedule, err := s.scheduleOf(ctx, r)
	if err != nil {
		return nil, err
	}
	p, err := s.plan(ctx, string(r.GetSource()), target, r.GetMethod())
	if err != nil {
		return nil, err
	}
	copies, _ := ufs.ParseCopies(p.target.Mount.Options) // it was checked when it was set
	reply := &api.CreateSnapshotReply{Method: p.job.GetMethod(), Reason: p.reason, Copies: uint32(copies)}
	if r.GetDryRun() {
		return reply, nil
	}
	p.job.Clone, p.job.Confined = r.GetClone(), !authz.CallerOf(ctx).Rights.May(access.Write, string(p.target.Mount.Path))
	if schedule != nil {
		schedule.Confined, schedule.Account = p.job.GetConfined(), p.job.GetAccount()
	}
	reply.Id, err = s.submit(ctx, p, schedule, request)
	return reply, err
}

// targetAt returns the place of a path in a native under-store that can be written.
func (s *Service) targetAt(p string) (namespace.Place, error) {
	if err := namespace.CheckPath(p); err != nil {
		return namespace.Place{}, err
	}
	switch at, _ := s.Namespace.PlaceOf(p); {
	case at.Mount.Native == nil:
		return at, errs.Errorf(errs.Unsupported, "snapshots and clones lie in native under-stores, and this path is in none").
			WithHint("`millrace ufs add PATH native:` binds one")
	case !ufs.Writable(at.Mount.Options):
		return at, errs.Errorf(errs.ReadOnly, "the under-store at %s is read-only", at.Mount.Path).WithHint("its option write=through allows writing")
	default:
		return at, nil
	}
}

func (s *Service) plan(ctx context.Context, source, target string, asked api.SnapshotMethod) (p plan, err error) {
	if p.target, err = s.targetAt(target); err != nil {
		return p, err
	}
	if err := s.Store.Trees(func(t *tree.Tx) error { return checkFree(t, p.target) }); err != nil {
		return p, err
	}
	found, err := s.Namespace.Stat(ctx, source, true)
	if err != nil {
		return p, err
	}
	from := found.Mount
	p.job = &api.TreeSnapshot{Source: []byte(source), SourceMount: from.ID, Target: []byte(p.target.Path), Method: asked, Account: s.Modes.For(ctx).Record()}
	switch {
	case from.ID == 0 || s.Namespace.MountBelow(source, "") != "":
		return p, errs.Errorf(errs.CrossStore, "%s is not within one under-store", source).WithHint("take each under-store by itself")
	case from.Native == nil && asked == share, from.Native != nil && asked != share && asked != automatic, asked > reference, asked < automatic:
		return p, errs.Errorf(errs.Invalid, "the files of a native under-store are always shared, and those of others never")
	case from.Native == nil:
		return p, s.chooseMethod(ctx, &p, found)
	case from.ID != p.target.Mount.ID:
		return p, errs.Errorf(errs.CrossStore, "it shares the bytes of %s, so it must lie in the same under-store, below %s", source, from.Path)
	}
	p.job.Method = share
	return p, nil
}

func checkFree(t *tree.Tx, at namespace.Place) error {
	_, err := t.Resolve(at.Mount.ID, at.Path, false)
	if err == nil {
		return errs.Errorf(errs.Exists, "it exists already").WithHint("name a new path")
	} else if errors.Is(err, errs.NotFound) {
		return nil
	}
	return err
}

// chooseMethod is for a source that is no native tree.
func (s *Service) chooseMethod(ctx context.Context, p *plan, source namespace.File) error {
	asked := p.job.GetMethod()
	if asked == copying || asked == reference {
		return nil
	}
	store, release, err := s.Stores.Use(ctx, source.Mount)
	if err != nil {
		return &namespace.UFSError{Err: err}
	}
	defer release()
	err = errs.Errorf(errs.Unsupported, "the under-store keeps no versions")
	if v, ok := ufs.As[ufs.Versioner](store); ok {
		err = v.CheckVersions(ctx)
	}
	switch {
	case err == nil:
		p.job.Method = versions
	case asked == versions || !errors.Is(err, errs.Unsupported) && !errors.Is(err, errs.Permission):
		return &namespace.UFSError{Err: fmt.Errorf("%s: %w", source.Path, err)}
	default:
		p.job.Method, p.reason = copying, convert.Reason(err.Error())
	}
	return nil
}

// submit returns the job's ID.
func (s *Service) submit(ctx context.Context, p plan, schedule *api.TreeSchedule, request []byte) (uint64, error) {
	dirPath, name := ufs.Split(p.target.Path)
	dir, err := s.Volumes.MakeDirs(ctx, namespace.Place{Mount: p.target.Mount, Path: dirPath})
	if err != nil {
		return 0, err
	}
	p.job.At = &api.TreeName{Dir: dir.ID, Name: []byte(name)}
	defer await.Poke(s.changed)
	result, err := s.step(ctx, p.target.Mount.ID, &api.TreeSnapshotStep{Schedule: schedule, Step: &api.TreeSnapshotStep_Submit{Submit: p.job}}, request)
	return result.GetId(), err
}
