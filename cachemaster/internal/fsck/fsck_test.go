package fsck

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/internal/treetest"
	"millrace/cachemaster/upkeep"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// The segment has one record of recordSize bytes for each of the files a and b.
const (
	recordSize = 100
	recordA    = 16
	recordB    = recordA + block.RecordHeader + recordSize
	segmentEnd = recordB + block.RecordHeader + recordSize
)

// worker has a replica of the segment.
type worker struct {
	api.ReplicaServiceClient

	down, silent bool  // the masters know that it does not answer, or they do not
	bad          int64 // the position of a damaged record
	stray        bool  // it also has a replica that belongs to no segment
	segment      uint64
}

func (w worker) CheckReplica(context.Context, *api.CheckReplicaRequest, ...grpc.CallOption) (*api.CheckReplicaReply, error) {
	switch {
	case w.silent:
		return nil, errs.Unavailable
	case w.bad != 0:
		return &api.CheckReplicaReply{Damage: "a checksum is wrong"}, nil
	}
	return &api.CheckReplicaReply{}, nil
}

func (w worker) ReadExtents(_ context.Context, r *api.ReadExtentsRequest, _ ...grpc.CallOption) (*api.ReadExtentsReply, error) {
	switch {
	case w.silent:
		return nil, errs.Unavailable
	case r.GetExtents()[0].GetPosition() == w.bad:
		return nil, errs.Corrupt
	}
	return &api.ReadExtentsReply{}, nil
}

func (w worker) ListReplicas(context.Context, *api.ListReplicasRequest, ...grpc.CallOption) (api.ReplicaService_ListReplicasClient, error) {
	switch {
	case w.silent:
		return nil, errs.Unavailable
	case w.stray:
		return &listing{ids: []uint64{w.segment - 1, w.segment}}, nil
	}
	return &listing{ids: []uint64{w.segment}}, nil
}

type listing struct {
	grpc.ClientStream

	ids []uint64
}

func (l *listing) Recv() (reply *api.ListReplicasReply, _ error) {
	if l.ids == nil {
		return nil, io.EOF
	}
	reply, l.ids = &api.ListReplicasReply{Replicas: l.ids}, nil
	return reply, nil
}

// beginSegment allocates one on w1 and w2 in a new session, in which apply makes further changes.
func beginSegment(t *testing.T, commit func(context.Context, *api.TreeOp) (*api.TreeResult, error)) (apply func(*api.TreeOp) uint64, id uint64) {
	t.Helper()
	var session, stamps uint64
	apply = func(op *api.TreeOp) uint64 {
		if stamps++; session != 0 {
			op.Stamp = &api.Stamp{Session: session, Number: stamps}
		}
		result, err := commit(t.Context(), op)
		must.OK(t, err)
		return result.GetId()
	}
	session = apply(&api.TreeOp{Change: &api.TreeOp_OpenSession{OpenSession: &api.TreeSession{Worker: "w1"}}})
	return apply, apply(&api.TreeOp{Change: &api.TreeOp_Segments{Segments: &api.TreeSegments{
		Allocate: 1, Quorum: 2, Secondaries: []*api.TreeSecondaries{{Workers: []string{"w2"}}},
	}}})
}

// twoFiles returns the service of a volume whose two files share a segment on two workers.
func twoFiles(t *testing.T, w1, w2 worker) *Service {
	t.Helper()
	m := treetest.New(t)
	apply, id := beginSegment(t, m.ApplyTree)
	for name, position := range map[string]int64{"a": recordA, "b": recordB} {
		apply(&api.TreeOp{Change: &api.TreeOp_Commit{Commit: &api.TreeCommit{
			Inode: m.Make(t, name, syscall.S_IFREG), Size: recordSize,
			Extents: []*api.TreeExtent{{Length: recordSize, Segment: id, Position: position, Stride: recordSize}},
			Synced:  []*api.TreeSynced{{Segment: id, Lengths: map[string]int64{"w1": segmentEnd, "w2": segmentEnd}}},
		}}})
	}
	apply(&api.TreeOp{Change: &api.TreeOp_Segments{Segments: &api.TreeSegments{Seal: []uint64{id}}}})
	w1.segment, w2.segment = id, id
	cluster := upkeep.Cluster{
		Workers: []upkeep.Worker{{ID: "w1", Domain: "1", Up: !w1.down}, {ID: "w2", Domain: "2", Up: !w2.down}},
		Volumes: []upkeep.Volume{{ID: treetest.Volume, Path: "/", Copies: 2}},
	}
	return New(m, upkeep.New(upkeep.Deps{
		Trees: m.Trees, Apply: m.ApplyTree, Cluster: func() upkeep.Cluster { return cluster }, Log: slog.New(slog.DiscardHandler),
		Dial: func(w upkeep.Worker) (api.ReplicaServiceClient, error) {
			return map[string]worker{"w1": w1, "w2": w2}[w.ID], nil
		},
	}), nil, nil)
}

func TestFindings(t *testing.T) {
	for name, c := range map[string]struct {
		w1, w2  worker
		files   string // the findings that have a path
		removed int64
	}{
		"all is well":                         {},
		"a worker is down":                    {w1: worker{down: true}, files: "degraded /a, degraded /b"},
		"each record is good somewhere":       {w1: worker{bad: recordA}, w2: worker{bad: recordB}, files: "degraded /a, degraded /b"},
		"a record is bad everywhere":          {w1: worker{bad: recordA}, w2: worker{bad: recordA}, files: "damaged /a, degraded /b"},
		"silence proves no damage":            {w1: worker{bad: recordA}, w2: worker{silent: true}, files: "degraded /b, unavailable /a"},
		"a stray replica is removed":          {w1: worker{stray: true}, removed: 1},
		"but not while a file cannot be read": {w1: worker{stray: true, bad: recordB}, w2: worker{down: true}, files: "degraded /a, unavailable /b"},
	} {
		t.Run(name, func(t *testing.T) {
			var files []string
			r := newRun(t.Context(), twoFiles(t, c.w1, c.w2), &api.FsckRequest{RemoveUnreferenced: true}, func(reply *api.FsckReply) error {
				if f := reply.GetFinding(); len(f.GetPath()) > 0 {
					files = append(files, f.GetKind()+" "+string(f.GetPath()))
				}
				return nil
			})
			must.OK(t, r.check(t.Context(), nil))
			if slices.Sort(files); strings.Join(files, ", ") != c.files || r.summary.GetRemovedReplicas() != c.removed || r.summary.GetSegments() != 1 {
				t.Errorf("it finds %q in %v, want %q and %d removed", files, r.summary, c.files, c.removed)
			}
		})
	}
}

func TestWorkerThatHasJustReturnedIsChecked(t *testing.T) {
	s := twoFiles(t, worker{down: true}, worker{})
	for _, want := range []int64{1, 2} {
		r := newRun(t.Context(), s, &api.FsckRequest{}, func(*api.FsckReply) error { return nil })
		if must.OK(t, r.check(t.Context(), nil)); r.summary.GetReadReplicas() != want {
			t.Errorf("it has done %v, want %d replicas read", r.summary, want)
		}
		s.keeper.Cluster().Workers[0].Up = true
	}
}
