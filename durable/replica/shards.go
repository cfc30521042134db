package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/durable/erasure"
	"millrace/durable/segment"
	"millrace/internal/errs"
)

const (
	// piece bounds the bytes of a shard that are read or sent at a time. Their records fit into a chunk.
	piece = 2 * block.MaxRecord
	// maxGap bounds the bytes between two runs that are read to save a call.
	maxGap = 64 << 10
)

// run is bytes of one record: where they lie in their segment, and where they are to go.
type run struct {
	position int64
	into     []byte
}

func (r run) end() int64 { return r.position + int64(len(r.into)) }

// readEncoded is Read for the spans of one encoded segment. The checksums of the shards' records
// protect the bytes; those of the segment's were verified when it was encoded.
func (n *Node) readEncoded(ctx context.Context, of *api.SegmentPlaces, p []byte, offset int64, spans []block.Span) error {
	for runs := runsOf(p, offset, spans); len(runs) > 0; {
		start, end, count := runs[0].position, runs[0].end(), 1
		for ; count < len(runs) && runs[count].position <= end+maxGap && runs[count].end() <= start+piece; count++ {
			end = max(end, runs[count].end())
		}
		if err := n.readRuns(ctx, of, runs[:count], end); err != nil {
			return err
		}
		runs = runs[count:]
	}
	return nil
}

// runsOf returns the runs of spans, by their positions.
func runsOf(p []byte, offset int64, spans []block.Span) (runs []run) {
	for _, span := range spans {
		for !span.IsEmpty() {
			length := min(span.Length, span.Stride-span.Skip)
			runs = append(runs, run{span.Position + block.RecordHeader + span.Skip, p[span.Offset-offset:][:length]})
			span = span.Cut(block.Extent{Offset: span.Offset + length, Length: span.Length - length})
		}
	}
	slices.SortFunc(runs, func(a, b run) int { return cmp.Compare(a.position, b.position) })
	return runs
}

func (n *Node) readRuns(ctx context.Context, of *api.SegmentPlaces, runs []run, end int64) error {
	start := runs[0].position
	if len(runs) == 1 {
		return n.readRange(ctx, of, runs[0].into, start)
	}
	buf, release := n.space(end - start)
	defer release()
	if err := n.readRange(ctx, of, buf, start); err != nil {
		return err
	}
	for _, r := range runs {
		copy(r.into, buf[r.position-start:])
	}
	return nil
}

// readRange fills p with the bytes of an encoded segment from a position on.
func (n *Node) readRange(ctx context.Context, of *api.SegmentPlaces, p []byte, position int64) error {
	wanted, length := block.Extent{Offset: position, Length: int64(len(p))}, of.GetEncoding().GetLength()
	if wanted.End() > length {
		return errs.E(errs.Corrupt, "", "", fmt.Errorf("segment %d ends before %d", of.GetSegment(), wanted.End()))
	}
	for shard, part := range block.InShards(length, wanted) {
		if err := n.readShard(ctx, of, shard, p[:part.Length], part.Offset); err != nil {
			return err
		}
		p = p[part.Length:]
	}
	return nil
}

// readShard fills p, of at most a piece, with bytes of a shard: from its own file, or else decoded
// from the same range of four others.
func (n *Node) readShard(ctx context.Context, of *api.SegmentPlaces, shard uint32, p []byte, offset int64) error {
	var have erasure.Shards
	var failures []error
	for order, got := n.rankedFor(of, shard), 0; len(order) > 0 && ctx.Err() == nil; {
		var next []*api.ReplicaPlace
		next, order = nextShards(order, shard, have, block.DataShards-got)
		timeout := readTimeout
		if got+len(next)-1+countReliable(order) >= block.DataShards {
			timeout = failoverAfter
		}
		into := make([][]byte, len(next))
		for i, at := range next {
			if into[i] = p; at.GetShard() != shard {
				buf, release := n.space(int64(len(p)))
				defer release() //nolint:gocritic // they are needed until the decode, and a segment has few shards
				into[i] = buf
			}
		}
		for i, err := range n.fetchAll(ctx, next, into, offset, timeout) {
			switch {
			case err != nil:
				failures = addFailure(failures, err)
			case next[i].GetShard() == shard:
				return nil
			default:
				have[next[i].GetShard()-1], got = into[i], got+1
			}
		}
		if got == block.DataShards {
			return n.code.Decode(p, shard, have)
		}
	}
	return cmp.Or(ctx.Err(), tooFewShards(of, failures))
}

func tooFewShards(of *api.SegmentPlaces, failures []error) error {
	if len(failures) == 0 {
		failures = append(failures, errs.Errorf(errs.Corrupt, "only %d are left", len(of.GetReplicas())))
	}
	return errs.E(kindOfAll(failures), "", "",
		fmt.Errorf("fewer than %d shards of segment %d can be read: %s", block.DataShards, of.GetSegment(), oneLine(failures...))).WithHint(fsckHint)
}

// rankedFor returns the shards in the order in which a read of one of them tries them.
func (n *Node) rankedFor(of *api.SegmentPlaces, shard uint32) []*api.ReplicaPlace {
	rank := func(at *api.ReplicaPlace) int {
		distance := n.rank(at, 0)
		switch {
		case at.GetShard() != shard:
			return 2*distance + 1
		case distance < rankSlow:
			return 0
		default:
			return 2 * distance
		}
	}
	order := slices.DeleteFunc(slices.Clone(of.GetReplicas()), func(at *api.ReplicaPlace) bool { return at.GetShard() < 1 || at.GetShard() > block.Shards })
	slices.SortStableFunc(order, func(a, b *api.ReplicaPlace) int { return cmp.Compare(rank(a), rank(b)) })
	return order
}

// nextShards takes from the front of an order what is read at once: the wanted shard alone, or so
// many others with different numbers.
func nextShards(order []*api.ReplicaPlace, wanted uint32, have erasure.Shards, count int) (next, rest []*api.ReplicaPlace) {
	for ; len(order) > 0 && len(next) < count; order = order[1:] {
		at := order[0]
		switch twice := slices.ContainsFunc(next, func(o *api.ReplicaPlace) bool { return o.GetShard() == at.GetShard() }); {
		case at.GetShard() == wanted && len(next) == 0:
			return order[:1], order[1:]
		case at.GetShard() == wanted || twice:
			return next, order
		case have[at.GetShard()-1] == nil:
			next = append(next, at)
		}
	}
	return next, order
}

func countReliable(all []*api.ReplicaPlace) (n int) {
	for _, at := range all {
		if !at.GetDoubtful() {
			n++
		}
	}
	return n
}

// fetchAll reads the same range of some shards at once, and returns the error of each.
func (n *Node) fetchAll(ctx context.Context, from []*api.ReplicaPlace, into [][]byte, offset int64, timeout time.Duration) []error {
	failures := make([]error, len(from))
	var others sync.WaitGroup
	for i, at := range from {
		fetch := func() {
			failures[i] = n.try(ctx, at, timeout, func(ctx context.Context, at *api.ReplicaPlace) error { return n.fetch(ctx, at, into[i], offset) })
		}
		if i+1 < len(from) {
			others.Go(fetch)
		} else {
			fetch()
		}
	}
	others.Wait()
	return failures
}

// fetch fills p from the file of one shard.
func (n *Node) fetch(ctx context.Context, at *api.ReplicaPlace, p []byte, offset int64) error {
	for len(p) > 0 {
		got, err := n.fetchSome(ctx, at, p, block.ShardSpan(at.GetId(), block.Extent{Offset: offset, Length: int64(len(p))}))
		if err != nil {
			return err
		}
		p, offset = p[got:], offset+int64(got)
	}
	return nil
}

// fetchSome fills p up to the first damaged record.
func (n *Node) fetchSome(ctx context.Context, at *api.ReplicaPlace, p []byte, span block.Span) (int, error) {
	r := &api.ReadRecordsRequest{
		Worker: at.GetWorker(), Segment: at.GetId(), Replica: at.GetId(), Position: span.Position, End: span.Reach(), MaxRecord: block.ShardRecord,
	}
	buf, release := n.space(spaceFor(r))
	defer release()
	records, err := n.recordsOf(ctx, at, buf, r)
	if err != nil {
		return 0, err
	}
	return segment.Unpack(p, records, span)
}

// addFailure puts first the error of a worker that may come back, since the first one's kind counts.
func addFailure(failures []error, err error) []error {
	if errors.Is(err, errs.Unavailable) || errors.Is(err, errs.Timeout) {
		return slices.Insert(failures, 0, err)
	}
	return append(failures, err)
}
