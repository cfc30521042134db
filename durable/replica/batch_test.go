package replica

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/durable/segment"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testmode"
	"millrace/internal/vfs"
	"millrace/internal/wait"
)

const (
	testStall = 3 * time.Second
	slowSync  = 2 * time.Second
)

// pair is the leader and the only secondary of a node. The secondary keeps nothing, and its syncs are slow.
type pair struct {
	Leader
	api.ReplicaServiceClient

	last  atomic.Uint64 // segment
	fails atomic.Bool   // the syncs of new streams
	full  bool          // it has no space for any segment
}

func (*pair) Session() uint64 { return 1 }

func (p *pair) ChangeSegments(_ context.Context, r *api.ChangeSegmentsRequest) (all []*api.SegmentPlaces, _ uint64, _ error) {
	for range r.GetOp().GetSegments().GetAllocate() {
		all = append(all, &api.SegmentPlaces{Segment: p.last.Add(1), Quorum: 2, Replicas: []*api.ReplicaPlace{{Worker: "w1"}, {Worker: "w2"}}})
	}
	return all, 1, nil
}

func (p *pair) Replicate(ctx context.Context, _ ...grpc.CallOption) (api.ReplicaService_ReplicateClient, error) {
	if p.full {
		return nil, errs.NoSpace
	}
	return &slowStream{pause: func(d time.Duration) error { return wait.For(ctx, d) }, sync: slowSync, fails: p.fails.Load(), length: segment.Start}, nil
}

type slowStream struct {
	grpc.ClientStream

	pause      func(time.Duration) error
	send, sync time.Duration
	fails      bool
	length     int64
}

func (s *slowStream) Send(r *api.ReplicateRequest) error {
	s.length += int64(len(r.GetRecords()))
	return s.pause(s.send)
}

func (s *slowStream) Recv() (*api.ReplicateReply, error) {
	if err := s.pause(s.sync); err != nil || s.fails {
		return nil, io.ErrUnexpectedEOF
	}
	return &api.ReplicateReply{Synced: s.length}, nil
}

func newPairedNode(t *testing.T, others *pair) *Node {
	t.Helper()
	return New(Config{
		Worker: "w1", Disks: oneDisk(vfs.OS(), t.TempDir()), Leader: others, Stall: testStall,
		Dial: func(*api.ReplicaPlace) (api.ReplicaServiceClient, error) { return others, nil }, Log: slog.New(slog.DiscardHandler),
	})
}

// commitAfterLoss writes a batch while the secondary fails, and commits it.
func commitAfterLoss(t *testing.T, size int64, recovers bool) error {
	t.Helper()
	others := &pair{}
	n := newPairedNode(t, others)
	defer n.tasks.Close()
	b, data := n.NewBatch(1), make([]byte, block.MaxRecord)
	defer b.Release()
	others.fails.Store(true)
	for b.Bytes() < size {
		must.OK(t, b.Write(t.Context(), 1, b.Bytes(), data))
	}
	synctest.Wait()
	others.fails.Store(!recovers)
	ctx, cancel := context.WithTimeout(t.Context(), 10*testStall)
	defer cancel()
	err := b.Commit(ctx, func([]*api.TreeSynced) ([]uint64, error) { return nil, nil })
	must.OK(t, ctx.Err())
	return err
}

func TestRewriteGoesOnWhileSegmentsGetTheirQuorum(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		must.OK(t, commitAfterLoss(t, 3*block.MaxSegment+1, true)) // the fourth segment waits for two syncs
	})
}

func TestRewriteEndsIfNoSegmentGetsAQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		if err := commitAfterLoss(t, 1, false); !errors.Is(err, errs.Unavailable) {
			t.Errorf("got %v, want %v", err, errs.Unavailable)
		}
	})
}

func TestCommitEndsIfItOverflowsEverySecondary(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newPairedNode(t, &pair{full: true})
		defer n.tasks.Close()
		b := n.NewBatch(1)
		defer b.Release()
		must.OK(t, b.Write(t.Context(), 1, 0, []byte("text")))
		if err := b.Commit(t.Context(), nil); errs.KindOf(err) != errs.NoSpace {
			t.Errorf("got %v, want %v", err, errs.NoSpace)
		}
	})
}

func TestOnlyLargeFilesGetSegmentsWhileManyAreOpen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newPairedNode(t, &pair{})
		defer n.tasks.Close()
		for range manyOpen {
			_, err := n.NewBatch(1).take(t.Context(), true)
			must.OK(t, err)
		}
		b := n.NewBatch(1)
		defer b.Release()
		for data := make([]byte, block.MaxRecord); b.Bytes() <= block.MaxSegment; {
			must.OK(t, b.Write(t.Context(), 1, b.Bytes(), data))
			if own := b.own != nil; own != (b.Bytes() > block.MaxSegment) {
				t.Fatalf("with %d bytes it has a segment of its own: %v", b.Bytes(), own)
			}
		}
		must.OK(t, b.Commit(t.Context(), func([]*api.TreeSynced) ([]uint64, error) { return nil, nil }))
	})
}

func TestOverwrittenBytesHoldNoSegments(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	rng := rand.New(rand.NewPCG(testmode.Seed(t), 0))
	synctest.Test(t, func(t *testing.T) {
		n := newPairedNode(t, &pair{})
		defer n.tasks.Close()
		b, want, got := n.NewBatch(1), make([]byte, 8<<20), make([]byte, 8<<20)
		defer b.Release()
		for i := range 5 * block.MaxSegment / block.MaxRecord {
			off := i*4096 + rng.Int64N(1<<20) // some bytes of each segment stay
			data := bytes.Repeat([]byte{byte(i)}, int(block.MaxRecord))
			copy(want[off:], data)
			must.OK(t, errors.Join(b.Compact(t.Context()), b.Write(t.Context(), 1, off, data)))
			if len(b.segments) > 2 {
				t.Fatalf("%d bytes hold %d segments", b.Bytes(), len(b.segments))
			}
		}
		if must.OK(t, b.Read(got, 0)); !bytes.Equal(got, want) {
			t.Error("compaction has changed the bytes")
		}
		must.OK(t, b.Commit(t.Context(), func([]*api.TreeSynced) ([]uint64, error) { return nil, nil }))
	})
}
