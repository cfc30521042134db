package fsck

import (
	"context"
	"errors"
	"io"
	"strconv"
	"testing"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/tree"
	"millrace/cachemaster/upkeep"
	"millrace/internal/must"
)

// threeCounts ends an encode after its third reply.
type threeCounts struct {
	grpc.ServerStream

	t       *testing.T
	replies []*api.EncodeReply
}

func (c *threeCounts) Context() context.Context { return c.t.Context() }

func (c *threeCounts) Send(r *api.EncodeReply) error {
	if c.replies = append(c.replies, r); len(c.replies) == 3 {
		return io.EOF
	}
	return nil
}

// compactA moves the file a out of a segment.
func compactA(t *testing.T, k upkeep.Deps, from uint64) {
	t.Helper()
	apply, to := beginSegment(t, k.Apply)
	move := &api.TreeMove{From: from, To: &api.TreeExtent{Length: recordSize, Segment: to, Position: recordA, Stride: recordSize}}
	must.OK(t, k.Trees(func(tx *tree.Tx) error {
		for content, span := range tx.SpansIn(from, 0, 0) {
			if span.Position == recordA {
				move.Content = content
			}
		}
		return nil
	}))
	apply(&api.TreeOp{Change: &api.TreeOp_Segments{Segments: &api.TreeSegments{
		Moves: []*api.TreeMove{move}, Synced: []*api.TreeSynced{{Segment: to, Lengths: map[string]int64{"w1": recordB, "w2": recordB}}},
	}}})
}

func TestEncodeFollowsACompactionThatOvertakesIt(t *testing.T) {
	s := twoFiles(t, worker{}, worker{})
	plain, cluster, overtaken := s.keeper.Deps, s.keeper.Cluster(), false
	for i := len(cluster.Workers) + 1; i <= block.Shards; i++ {
		cluster.Workers = append(cluster.Workers, upkeep.Worker{ID: "w" + strconv.Itoa(i), Domain: strconv.Itoa(i), Up: true})
	}
	s.keeper.Cluster = func() upkeep.Cluster { return cluster }
	s.keeper.Apply = func(ctx context.Context, op *api.TreeOp) (*api.TreeResult, error) {
		if !overtaken {
			overtaken = true
			compactA(t, plain, op.GetEncode().GetAsk()[0])
		}
		return plain.Apply(ctx, op)
	}
	counts := &threeCounts{t: t}
	if err := s.Encode(&api.EncodeRequest{Path: []byte("/")}, counts); !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	if last := counts.replies[2]; last.GetPendingBytes() != 2*recordSize {
		t.Errorf("%v, want both files pending", last)
	}
}
