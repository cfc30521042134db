package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/durable/segment"
	"millrace/internal/errs"
	"millrace/internal/rpcconn"
)

// CopyReplica implements api.ReplicaServiceServer. Each record comes from any source that has it
// undamaged. A shard is copied, or decoded from others.
func (n *Node) CopyReplica(ctx context.Context, r *api.CopyReplicaRequest) (*api.CopyReplicaReply, error) {
	id, fill := r.GetFrom().GetSegment(), n.copyRecords
	if r.GetShard() != 0 {
		id, fill = r.GetReplica(), n.rebuildShard
	}
	file, err := n.create(r.GetWorker(), id, r.GetReplica(), false)
	if err != nil {
		return nil, err
	}
	err = fill(ctx, file, r)
	length, _ := file.Size()
	file.Uncache()
	if file.Close(); err != nil { // the leader has not counted it
		_, left := n.Disks.Remove(r.GetReplica())
		return nil, errors.Join(err, left)
	}
	return &api.CopyReplicaReply{Length: length}, nil
}

func (n *Node) copyRecords(ctx context.Context, file *segment.Writer, r *api.CopyReplicaRequest) error {
	if err := n.eachRecords(ctx, r.GetFrom(), r.GetLength(), file.AppendRecords); err != nil {
		return err
	}
	return file.Sync()
}

// eachRecords calls take with all records of a segment that begin before end, some at a time.
// take must not keep them.
func (n *Node) eachRecords(ctx context.Context, of *api.SegmentPlaces, end int64, take func([]byte) error) error {
	buf, release := n.buffer()
	defer release()
	for at := int64(segment.Start); at < end; {
		var records []byte
		err := n.fromAny(ctx, of, at+1, func(ctx context.Context, from *api.ReplicaPlace) (err error) {
			records, err = n.recordsOf(ctx, from, buf, &api.ReadRecordsRequest{
				Worker: from.GetWorker(), Segment: of.GetSegment(), Replica: from.GetId(), Position: at, End: end,
			})
			return err
		})
		if err = cmp.Or(err, ctx.Err(), n.admit(n.Worker)); err != nil {
			return err
		}
		if err := take(records); err != nil {
			return err
		}
		at += int64(len(records))
	}
	return nil
}

// recordsOf returns records in buf, which comes from Node.space.
func (n *Node) recordsOf(ctx context.Context, from *api.ReplicaPlace, buf []byte, r *api.ReadRecordsRequest) ([]byte, error) {
	if from.GetWorker() == n.Worker {
		return n.readRecords(buf[:spaceFor(r)], r)
	}
	client, err := n.Dial(from)
	if err != nil {
		return nil, err
	}
	reply, err := client.ReadRecords(ctx, r, rpcconn.Into(buf[:cap(buf)]))
	if err == nil && len(reply.GetRecords()) == 0 {
		err = errors.New("it has sent no record")
	}
	return reply.GetRecords(), err
}

// CheckReplica implements api.ReplicaServiceServer.
func (n *Node) CheckReplica(_ context.Context, r *api.CheckReplicaRequest) (*api.CheckReplicaReply, error) {
	if err := n.admit(r.GetWorker()); err != nil {
		return nil, err
	}
	buf, release := n.buffer()
	defer release()
	err := n.Disks.Verify(buf, r.GetSegment(), r.GetReplica(), r.GetLength())
	if err == nil || errors.Is(err, errs.Unsupported) { // a later format is no damage
		return &api.CheckReplicaReply{}, err
	}
	return &api.CheckReplicaReply{Damage: oneLine(err)}, nil
}

// Compact implements api.ReplicaServiceServer. The extents lie one after the other in a batch.
func (n *Node) Compact(ctx context.Context, r *api.CompactRequest) (*api.CompactReply, error) {
	if err := n.admit(r.GetWorker()); err != nil {
		return nil, err
	}
	b := n.NewBatch(r.GetVolume())
	b.use.compaction = r.GetFrom() != nil // inline bytes are new ones, and join other small writes
	defer b.Release()
	places := map[uint64]*api.SegmentPlaces{r.GetFrom().GetSegment(): r.GetFrom()}
	for _, of := range r.GetInline() {
		places[of.GetSegment()] = of
	}
	var at int64
	for _, e := range r.GetExtents() {
		span := wire.ToSpan(e.GetExtent())
		if !span.Valid() || places[span.Segment] == nil {
			return nil, errs.E(errs.Invalid, "compact", "", fmt.Errorf("the extent %v is not valid", e))
		}
		span.Offset, at = at, at+span.Length
		if err := n.gather(ctx, b, span, places); err != nil {
			return nil, err
		}
	}
	if b.Bytes() == 0 {
		return &api.CompactReply{}, nil
	}
	err := b.Commit(ctx, func(synced []*api.TreeSynced) ([]uint64, error) {
		_, _, err := n.Leader.ChangeSegments(ctx, request(r.GetVolume(), &api.TreeSegments{Synced: synced, Moves: movesOf(b, r)}))
		return nil, err
	})
	return &api.CompactReply{MovedBytes: b.Bytes()}, err
}

// gather copies a span into a batch, but for the records that are damaged in all replicas.
func (n *Node) gather(ctx context.Context, b *Batch, span block.Span, places map[uint64]*api.SegmentPlaces) error {
	buf, release := n.buffer()
	defer release()
	for at := span.Offset; at < span.End(); at += block.MaxRecord {
		part := span.Cut(block.Extent{Offset: at, Length: block.MaxRecord})
		err := n.Read(ctx, buf[:part.Length], at, []block.Span{part}, places)
		if err == nil {
			err = b.Write(ctx, 0, at, buf[:part.Length])
		}
		if err != nil && !errors.Is(err, errs.Corrupt) {
			return err
		}
	}
	return nil
}

func movesOf(b *Batch, r *api.CompactRequest) (moves []*api.TreeMove) {
	var at int64
	for _, e := range r.GetExtents() {
		piece := block.Extent{Offset: at, Length: e.GetExtent().GetLength()}
		for span := range b.Within(piece) {
			span = span.Cut(piece)
			span.Offset += e.GetExtent().GetOffset() - at
			moves = append(moves, &api.TreeMove{
				Content: e.GetContent(), From: e.GetExtent().GetSegment(), To: wire.FromSpan(span), Was: e.GetExtent(), Inline: r.GetFrom() == nil,
			})
		}
		at = piece.End()
	}
	return moves
}
