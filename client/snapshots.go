package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"path"
	"strings"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
)

// Snapshots makes, lists and removes snapshots and clones. They lie in native under-stores.
type Snapshots struct{ c *Client }

// Snapshots returns the calls for snapshots and clones.
func (c *Client) Snapshots() Snapshots { return Snapshots{c} }

// The methods by which a snapshot or clone has its bytes.
const (
	MethodShare     = "share"     // with the native tree that it was made of
	MethodVersions  = "versions"  // it names objects by their version IDs
	MethodCopy      = "copy"      // they were copied into the cluster
	MethodReference = "reference" // it names objects by their keys; those that are replaced give ErrStale
)

// The values of Snapshot.State.
const (
	SnapshotCreating = "creating"
	SnapshotReady    = "ready"
	SnapshotFailed   = "failed"
	SnapshotRemoving = "removing"
	SnapshotRemoved  = "removed"
)

// Snapshot is a snapshot, or a clone until it is ready.
type Snapshot struct {
	ID     uint64    `json:"id"`
	Path   string    `json:"path"`
	Source string    `json:"source"` // as it was named then
	Clone  bool      `json:"clone"`
	Method string    `json:"method"` // "share", "versions", "copy" or "reference"
	State  string    `json:"state"`  // "creating", "ready", "failed", "removing" or "removed"
	Time   time.Time `json:"time"`   // that it shows; of objects, when their listing began
	// While it is created, Files and Bytes are those that were found so far.
	Files     int64 `json:"files"`
	Bytes     int64 `json:"bytes"`
	DoneFiles int64 `json:"done_files,omitempty"`
	DoneBytes int64 `json:"done_bytes,omitempty"`
	// LeftOut counts the objects whose keys have no place in a tree, and Reasons names the first of them. Only
	// the snapshots of earlier releases have any.
	LeftOut int64    `json:"left_out"`
	Reasons []string `json:"reasons,omitempty"`
	Failure string   `json:"failure,omitempty"` // why it has failed
}

func lowered(name fmt.Stringer, prefix string) string {
	return strings.ToLower(strings.TrimPrefix(name.String(), prefix))
}

const methodPrefix = "SNAPSHOT_METHOD_"

func snapshotOf(m *api.SnapshotInfo) Snapshot {
	s := Snapshot{
		ID: m.GetId(), Path: string(m.GetPath()), Source: string(m.GetSource()), Clone: m.GetClone(),
		Method: lowered(m.GetMethod(), methodPrefix), State: lowered(m.GetState(), "STATE_"), Time: time.UnixMilli(m.GetTimeMs()).UTC(),
		Files: m.GetTotals().GetFiles(), Bytes: m.GetTotals().GetBytes(), DoneFiles: m.GetDoneFiles(), DoneBytes: m.GetDoneBytes(),
		LeftOut: m.GetTotals().GetLeftOut(), Failure: string(m.GetFailure()),
	}
	for _, reason := range m.GetTotals().GetReasons() {
		s.Reasons = append(s.Reasons, string(reason))
	}
	return s
}

// SnapshotSchedule makes snapshots in a directory, each named by its time.
type SnapshotSchedule struct {
	Path    string    `json:"path"`
	Source  string    `json:"source"`
	Every   string    `json:"every"`
	Keep    int       `json:"keep"` // 0: all
	Next    time.Time `json:"next"`
	Failure string    `json:"failure,omitempty"` // of its last snapshot
}

// SnapshotOptions say what Create makes.
type SnapshotOptions struct {
	// Clone makes an ordinary tree, which can be written.
	Clone bool
	// Method is by default the first of MethodShare, MethodVersions and MethodCopy that is possible.
	Method string
	// Every is a cron expression. With it the path is a directory, in which a snapshot is made now and
	// at those times. Of these the last Keep stay; all for 0.
	Every string
	Keep  int
	// Progress, if not nil, is called about once a second until it is made.
	Progress func(Snapshot)
}

// SnapshotPlan is how a snapshot would be made.
type SnapshotPlan struct {
	Method string `json:"method"`           // as in Snapshot
	Reason string `json:"reason,omitempty"` // why MethodVersions is not possible
	Copies int    `json:"copies"`           // that the cluster keeps of each byte
}

func (s Snapshots) call(ctx context.Context, op, p string, f func(context.Context, api.SnapshotServiceClient) error) error {
	return s.c.masters.CallFor(ctx, s.c.lookTimeout(), op, p, func(ctx context.Context, cc *grpc.ClientConn) error {
		return f(ctx, api.NewSnapshotServiceClient(cc))
	})
}

func (o *SnapshotOptions) op() string {
	if o.Clone {
		return "make clone"
	}
	return "make snapshot"
}

func (s Snapshots) submit(ctx context.Context, source, p string, o *SnapshotOptions, dryRun bool) (reply *api.CreateSnapshotReply, _ error) {
	source, badSource := clean(o.op(), source)
	p, err := clean(o.op(), p)
	method, known := api.SnapshotMethod_value[methodPrefix+strings.ToUpper(cmp.Or(o.Method, "unspecified"))]
	if err = cmp.Or(badSource, err); err != nil {
		return nil, err
	} else if !known || o.Keep < 0 || o.Keep > math.MaxInt32 {
		return nil, errs.E(errs.Invalid, o.op(), p, fmt.Errorf("the method %q is unknown, or %d snapshots cannot be kept", o.Method, o.Keep))
	}
	r := &api.CreateSnapshotRequest{
		Source: []byte(source), Path: []byte(p), Clone: o.Clone, Method: api.SnapshotMethod(method), Every: o.Every, Keep: uint32(o.Keep),
		DryRun: dryRun, IdempotencyKey: rand.Text(),
	}
	err = s.call(ctx, o.op(), p, func(ctx context.Context, c api.SnapshotServiceClient) error {
		return keepReply(&reply)(c.CreateSnapshot(ctx, r))
	})
	return reply, err
}

// Plan says how Create would go about it, and changes nothing.
func (s Snapshots) Plan(ctx context.Context, source, p string, o SnapshotOptions) (SnapshotPlan, error) {
	reply, err := s.submit(ctx, source, p, &o, true)
	return SnapshotPlan{Method: lowered(reply.GetMethod(), methodPrefix), Reason: reply.GetReason(), Copies: int(reply.GetCopies())}, err
}

// Create makes a snapshot of a file or directory at a new path, and returns when it is there. If ctx
// ends before, the cluster keeps making it; Remove cancels that.
func (s Snapshots) Create(ctx context.Context, source, p string, o SnapshotOptions) (Snapshot, error) {
	reply, err := s.submit(ctx, source, p, &o, false)
	if err != nil {
		return Snapshot{}, err
	}
	defer s.c.entries.invalidateTrees(path.Clean(p))
	info, err := s.await(ctx, o.op(), p, reply.GetId(), func(now Snapshot) bool {
		if now.State == SnapshotCreating && o.Progress != nil {
			o.Progress(now)
		}
		return now.State != SnapshotCreating
	})
	if len(info.GetFailure()) > 0 {
		err = errs.E(errs.Kind(info.GetKind()), o.op(), p, errors.New(string(info.GetFailure())))
	}
	return snapshotOf(info), err
}

func (s Snapshots) await(ctx context.Context, op, p string, id uint64, done func(Snapshot) bool) (info *api.SnapshotInfo, err error) {
	for err == nil && (info == nil || !done(snapshotOf(info))) {
		err = s.call(ctx, op, p, func(ctx context.Context, c api.SnapshotServiceClient) error {
			return keepReply(&info)(c.WaitSnapshot(ctx, &api.WaitSnapshotRequest{Id: id}))
		})
	}
	return info, err
}

// List returns the snapshots at and below a path, the oldest first, and the schedules there. Among
// them are those that are being made or removed, and those that have failed lately.
func (s Snapshots) List(ctx context.Context, p string) (all []Snapshot, schedules []SnapshotSchedule, _ error) {
	const op = "list snapshots in"
	p, err := clean(op, p)
	for reply := (*api.ListSnapshotsReply)(nil); err == nil && (reply == nil || reply.GetCursor() != 0); {
		r := &api.ListSnapshotsRequest{Path: []byte(p), After: reply.GetCursor()}
		if err = s.call(ctx, op, p, func(ctx context.Context, c api.SnapshotServiceClient) error {
			return keepReply(&reply)(c.ListSnapshots(ctx, r))
		}); err != nil {
			break
		}
		for _, m := range reply.GetSnapshots() {
			all = append(all, snapshotOf(m))
		}
		for _, m := range reply.GetSchedules() {
			schedules = append(schedules, SnapshotSchedule{
				Path: string(m.GetPath()), Source: string(m.GetSource()), Every: m.GetEvery(), Keep: int(m.GetKeep()),
				Next: time.UnixMilli(m.GetNextMs()).UTC(), Failure: string(m.GetFailure()),
			})
		}
	}
	return all, schedules, err
}

// Remove removes a snapshot, or cancels a snapshot or clone that is being made. Files that are open
// stay readable. The bytes that nothing else uses are freed some seconds later.
func (s Snapshots) Remove(ctx context.Context, p string) error {
	const op = "remove snapshot"
	id, err := s.remove(ctx, op, p, false)
	if err != nil {
		return err
	}
	s.c.entries.invalidateTrees(path.Clean(p))
	_, err = s.await(ctx, op, p, id, func(now Snapshot) bool { return now.State != SnapshotRemoving })
	if errors.Is(err, errs.NotFound) { // its job was forgotten, so it has ended
		return nil
	}
	return err
}

// RemoveSchedule ends the schedule that makes snapshots in a directory. These stay.
func (s Snapshots) RemoveSchedule(ctx context.Context, dir string) error {
	_, err := s.remove(ctx, "remove the schedule of", dir, true)
	return err
}

func (s Snapshots) remove(ctx context.Context, op, p string, schedule bool) (job uint64, _ error) {
	p, err := clean(op, p)
	if err != nil {
		return 0, err
	}
	var reply *api.RemoveSnapshotReply
	r := &api.RemoveSnapshotRequest{Path: []byte(p), Schedule: schedule, IdempotencyKey: rand.Text()}
	err = s.call(ctx, op, p, func(ctx context.Context, c api.SnapshotServiceClient) error {
		return keepReply(&reply)(c.RemoveSnapshot(ctx, r))
	})
	return reply.GetId(), err
}
