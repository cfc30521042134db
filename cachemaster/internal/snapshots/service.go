package snapshots

import (
	"cmp"
	"context"
	"crypto/sha256"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/nspath"
)

const (
	// waitTimeout bounds one WaitSnapshot.
	waitTimeout = time.Second
	// A page of ListSnapshots ends after so many records, or bytes.
	pageRecords = 512
	pageBytes   = 1 << 20
)

var errCanceled = errs.Errorf(errs.Canceled, "it was canceled")

// Raft is what this package needs of the group; see replica.Replica.
type Raft interface {
	State() *fsm.State
	Confirm(context.Context) error
}

// Store reads the trees; see fsm.Store.
type Store interface {
	Trees(read func(*tree.Tx) error) error
	TreesAtOnce(read func(*tree.Tx) error) error
}

// Volumes changes the trees; see native.Volumes.
type Volumes interface {
	Apply(ctx context.Context, volume uint64, op *api.TreeOp) (*api.TreeResult, error)
	MakeDirs(ctx context.Context, at namespace.Place) (tree.Inode, error)
	LinkMarks(ctx context.Context, link namespace.Place, target string, origin attr.Origin) (opaque, byTarget bool, _ error)
	Changed(path string)
	Flush(ctx context.Context, at namespace.Place) error
	CopyOrigin(ctx context.Context, by members.Worker, m fsm.Mount, inode uint64) error
}

// Deps is what a service is given.
type Deps struct {
	Raft      Raft
	Store     Store
	Volumes   Volumes
	Namespace *namespace.Namespace
	Stores    *namespace.Stores
	Modes     *modes.Guard
	Workers   func() []members.Worker // that are live
	Secure    func() bool
	SpoolDir  string
	Clock     await.Clock
	Log       *slog.Logger
}

// Service implements api.SnapshotServiceServer. It is safe for concurrent use.
type Service struct {
	api.UnimplementedSnapshotServiceServer
	Deps

	runs    runs
	changed chan struct{}    // a job or a schedule
	ended   *await.Broadcast // a job
}

// New makes a service, and starts nothing.
func New(d Deps) *Service {
	return &Service{Deps: d, runs: newRuns(), changed: make(chan struct{}, 1), ended: await.NewBroadcast()}
}

// read calls f with trees that have all changes which were confirmed before the call.
func (s *Service) read(ctx context.Context, f func(*tree.Tx) error) error {
	if err := s.Raft.Confirm(ctx); err != nil {
		return err
	}
	return s.Store.Trees(f)
}

func (s *Service) step(ctx context.Context, volume uint64, step *api.TreeSnapshotStep, request []byte) (*api.TreeResult, error) {
	return s.Volumes.Apply(ctx, volume, &api.TreeOp{Request: request, Change: &api.TreeOp_Snapshot{Snapshot: step}})
}

// answered returns the key of a request, and its outcome if it is a repetition.
func (s *Service) answered(ctx context.Context, key string, p []byte) (request []byte, result *api.TreeResult, _ error) {
	if key != "" {
		hash := sha256.Sum256([]byte("snapshot\x00" + key + "\x00" + string(p)))
		request = hash[:]
	}
	err := s.read(ctx, func(t *tree.Tx) error {
		if request != nil {
			result = t.Answered(request, s.Clock.Now().UnixNano())
		}
		return tree.Failure(result)
	})
	return request, result, err
}

// absolute returns the path in the namespace of one in a volume.
func (s *Service) absolute(volume uint64, p string) string {
	m, _ := s.Raft.State().MountByID(volume)
	return namespace.Absolute(string(m.Path), p)
}

// describe is for a job, or with published for a snapshot.
func (s *Service) describe(t *tree.Tx, j tree.Snapshot, published bool) *api.SnapshotInfo {
	info := &api.SnapshotInfo{
		Id: j.ID, Path: []byte(s.absolute(j.GetVolume(), string(j.GetTarget()))), Source: j.GetSource(), Clone: j.GetClone(), Method: j.GetMethod(),
		TimeMs: j.GetTimeNs() / int64(time.Millisecond), Totals: j.GetTotals(), State: api.SnapshotInfo_STATE_READY,
	}
	switch {
	case published: // a directory above it may have been renamed
		root, _ := t.Inode(j.GetRoot())
		info.Path = []byte(s.absolute(j.GetVolume(), t.Path(root.GetParent(), string(root.GetName()))))
	case j.GetRemoval() && j.Ended():
		info.State = api.SnapshotInfo_STATE_REMOVED
	case j.GetRemoval():
		info.State = api.SnapshotInfo_STATE_REMOVING
	case j.Creating():
		info.State = api.SnapshotInfo_STATE_CREATING
		s.runs.describe(info)
	case len(j.GetFailure()) > 0:
		info.State, info.Failure, info.Kind = api.SnapshotInfo_STATE_FAILED, j.GetFailure(), j.GetKind()
	}
	return info
}

// WaitSnapshot implements api.SnapshotServiceServer.
func (s *Service) WaitSnapshot(ctx context.Context, r *api.WaitSnapshotRequest) (info *api.SnapshotInfo, _ error) {
	timeout, stop := s.Clock.After(waitTimeout)
	defer stop()
	for waits := true; ; {
		ended := s.ended.Next()
		err := s.read(ctx, func(t *tree.Tx) error {
			if j := t.Snapshot(r.GetId()); j.Exists() {
				info, waits = s.describe(t, j, true), false
			} else if j = t.Job(r.GetId()); j.Exists() {
				info, waits = s.describe(t, j, false), waits && !j.Ended()
			}
			if info == nil || !authz.CallerOf(ctx).Rights.May(access.Read, string(info.GetPath())) {
				return errs.Errorf(errs.NotFound, "its job is not remembered any more")
			}
			return nil
		})
		if err != nil || !waits {
			return info, err
		}
		select {
		case <-ended:
		case <-timeout:
			waits = false
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// ListSnapshots implements api.SnapshotServiceServer.
func (s *Service) ListSnapshots(ctx context.Context, r *api.ListSnapshotsRequest) (*api.ListSnapshotsReply, error) {
	if err := namespace.CheckPath(string(r.GetPath())); err != nil {
		return nil, err
	}
	reply := &api.ListSnapshotsReply{}
	shown := func(p []byte) bool {
		return nspath.Within(string(p), string(r.GetPath())) && authz.CallerOf(ctx).Rights.May(access.Read, string(p))
	}
	return reply, s.read(ctx, func(t *tree.Tx) error {
		var all []*api.SnapshotInfo
		for j := range t.Snapshots(r.GetAfter() + 1) {
			if all = append(all, s.describe(t, j, true)); len(all) > pageRecords {
				break
			}
		}
		for j := range t.Jobs() {
			if j.ID > r.GetAfter() && (!j.Ended() || len(j.GetFailure()) > 0 && !j.GetRemoval()) {
				all = append(all, s.describe(t, j, false))
			}
		}
		fillPage(reply, all, shown)
		for _, sc := range t.Schedules() {
			if dir := []byte(s.absolute(sc.GetVolume(), string(sc.GetDir()))); r.GetAfter() == 0 && shown(dir) {
				reply.Schedules = append(reply.Schedules, &api.SnapshotSchedule{
					Path: dir, Source: sc.GetSource(), Every: sc.GetEvery(), Keep: sc.GetKeep(), NextMs: nextRun(sc).UnixMilli(), Failure: sc.GetFailure(),
				})
			}
		}
		return nil
	})
}

func fillPage(reply *api.ListSnapshotsReply, all []*api.SnapshotInfo, shown func([]byte) bool) {
	slices.SortFunc(all, func(a, b *api.SnapshotInfo) int { return cmp.Compare(a.GetId(), b.GetId()) })
	for i, bytes := 0, 0; i < len(all); i++ {
		if i == pageRecords || bytes > pageBytes {
			reply.Cursor = all[i-1].GetId()
			return
		}
		if shown(all[i].GetPath()) {
			reply.Snapshots, bytes = append(reply.Snapshots, all[i]), bytes+proto.Size(all[i])
		}
	}
}

// RemoveSnapshot implements api.SnapshotServiceServer.
func (s *Service) RemoveSnapshot(ctx context.Context, r *api.RemoveSnapshotRequest) (*api.RemoveSnapshotReply, error) {
	request, result, err := s.answered(ctx, r.GetIdempotencyKey(), r.GetPath())
	if err != nil || result != nil {
		return &api.RemoveSnapshotReply{Id: result.GetId()}, err
	}
	at, err := s.targetAt(string(r.GetPath()))
	if err != nil {
		return nil, err
	}
	var step *api.TreeSnapshotStep
	err = s.Store.Trees(func(t *tree.Tx) (err error) {
		if r.GetSchedule() {
			step, err = unschedule(t, at)
		} else {
			step, err = removal(t, at)
		}
		if err != nil {
			return err
		}
		return s.mayEnd(ctx, t, step.GetId())
	})
	if err != nil {
		return nil, err
	}
	defer await.Poke(s.changed)
	if result, err = s.step(ctx, at.Mount.ID, step, request); err == nil {
		s.Volumes.Changed(string(r.GetPath()))
	}
	return &api.RemoveSnapshotReply{Id: result.GetId()}, err
}

// mayEnd refuses an account the job, snapshot or schedule of somebody else.
func (s *Service) mayEnd(ctx context.Context, t *tree.Tx, id uint64) error {
	maker := cmp.Or(t.Job(id).GetAccount(), t.Snapshot(id).GetAccount())
	for _, sc := range t.Schedules() {
		if sc.ID == id {
			maker = sc.GetAccount()
		}
	}
	if s.Modes.For(ctx).Controls(maker) {
		return nil
	}
	return errs.Errorf(errs.Permission, "somebody else has made it").WithHint("ask that user or an administrator")
}

// removal returns the step that removes the snapshot at a place, or cancels the job that makes one.
func removal(t *tree.Tx, at namespace.Place) (*api.TreeSnapshotStep, error) {
	for j := range t.Jobs() {
		if j.Creating() && j.GetVolume() == at.Mount.ID && string(j.GetTarget()) == at.Path {
			return failure(j.ID, errCanceled), nil
		}
	}
	n, err := t.Resolve(at.Mount.ID, at.Path, false)
	switch j := t.Snapshot(n.GetSnapshot()); {
	case err != nil:
		return nil, err
	case !j.Exists():
		return nil, errs.Errorf(errs.Invalid, "it is no snapshot").WithHint("`millrace rm -r` removes clones and other directories")
	case j.GetRoot() != n.ID:
		return nil, errs.Errorf(errs.Invalid, "it is a part of a snapshot, which can only be removed whole")
	default:
		return &api.TreeSnapshotStep{Id: j.ID, Step: &api.TreeSnapshotStep_Remove{Remove: true}}, nil
	}
}

func failure(id uint64, err error) *api.TreeSnapshotStep {
	return &api.TreeSnapshotStep{Id: id, Step: &api.TreeSnapshotStep_Fail{Fail: resultOf(err)}}
}

func resultOf(err error) *api.TreeResult {
	return &api.TreeResult{Kind: uint32(errs.KindOf(err)), Failure: []byte(convert.Reason(err.Error()))}
}
