package replica

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/block"
	"millrace/durable/erasure"
	"millrace/durable/segment"
	"millrace/internal/errs"
)

// EncodeSegment implements api.ReplicaServiceServer. The segment is in memory meanwhile, so a
// worker encodes one at a time.
func (n *Node) EncodeSegment(ctx context.Context, r *api.EncodeSegmentRequest) (*api.SegmentEncoding, error) {
	if err := n.admit(r.GetWorker()); err != nil {
		return nil, err
	}
	if len(r.GetTo()) != block.Shards || r.GetLength() <= segment.Start || r.GetLength() > block.MaxEncoded {
		return nil, errs.Errorf(errs.Invalid, "a segment of %d bytes cannot be encoded into %d shards", r.GetLength(), len(r.GetTo()))
	}
	if err := n.encoding.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer n.encoding.Release(1)
	whole := append(make([]byte, 0, erasure.Space(min(r.GetLength()+largestRecord, 2*r.GetLength()))), segment.Header(r.GetFrom().GetSegment())...)
	err := n.eachRecords(ctx, r.GetFrom(), r.GetLength(), func(records []byte) error {
		whole = append(whole, records...)
		return segment.CheckRecords(r.GetFrom().GetSegment(), int64(len(whole)-len(records)), records)
	})
	if err != nil {
		return nil, err
	}
	shards, err := n.code.Encode(whole)
	if err != nil {
		return nil, err
	}
	encoding := &api.SegmentEncoding{Length: int64(len(whole))}
	sends, within := errgroup.WithContext(ctx)
	for i, to := range r.GetTo() {
		encoding.Checksums = append(encoding.Checksums, block.Checksum(shards[i]))
		sends.Go(func() error {
			return errs.Wrap(n.sendShard(within, to, shards[i]), "write a shard to worker", to.GetWorker())
		})
	}
	if err = sends.Wait(); err == nil {
		err = n.prove(ctx, r.GetTo(), shards)
	}
	return encoding, err
}

// packed returns the length of the records with the first piece of a shard.
func packed(shardSize int64) int64 {
	return block.ShardSpan(0, block.Extent{Length: min(piece, shardSize)}).Reach() - segment.Start
}

// sendShard returns when a worker, which may be this one, has synced a shard.
func (n *Node) sendShard(ctx context.Context, to *api.ReplicaPlace, shard []byte) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer n.peers.watch(to.GetWorker(), cancel)()
	client, err := n.Dial(to)
	if err != nil {
		return err
	}
	stream, err := client.Replicate(ctx)
	if err != nil {
		return err
	}
	buf, release := n.space(packed(int64(len(shard))))
	defer release()
	length := int64(segment.Start)
	for at, size := int64(0), int64(len(shard)); at < size && err == nil; at += piece {
		records := segment.PackShard(buf[:0], to.GetId(), at, shard[at:min(at+piece, size)])
		length += int64(len(records))
		err = stream.Send(&api.ReplicateRequest{Worker: to.GetWorker(), Segment: to.GetId(), Compaction: true, Records: records, Sync: at+piece >= size})
	}
	if err != nil && !errors.Is(err, io.EOF) { // else the answer says why
		return err
	}
	reply, err := stream.Recv()
	if err == nil && reply.GetSynced() != length {
		err = fmt.Errorf("it has synced %d bytes, not %d", reply.GetSynced(), length)
	}
	return cmp.Or(context.Cause(ctx), err)
}

// prove reads all shards back, and decodes them without two that have data.
func (n *Node) prove(ctx context.Context, from []*api.ReplicaPlace, sent erasure.Shards) error {
	var read erasure.Shards
	size := int64(len(sent[0]))
	for i := range read {
		read[i] = make([]byte, min(piece, size))
	}
	for at := int64(0); at < size; at += piece {
		for i := range read {
			read[i] = read[i][:min(piece, size-at)]
		}
		err := cmp.Or(n.fetchAll(ctx, from, read[:], at, readTimeout)...)
		for i := range read {
			if err == nil && !bytes.Equal(read[i], sent[i][at:][:len(read[i])]) {
				err = fmt.Errorf("shard %d differs from what was sent", i+1)
			}
		}
		if err == nil {
			err = n.code.Prove(read)
		}
		if err != nil { // its kind says nothing of the segment
			return errs.Errorf(errs.Unknown, "read the new shards back: %s", err.Error())
		}
	}
	return nil
}

// rebuildShard writes a shard of an encoded segment, and syncs it if it is the one that was encoded.
func (n *Node) rebuildShard(ctx context.Context, file *segment.Writer, r *api.CopyReplicaRequest) error {
	encoding, shard := r.GetFrom().GetEncoding(), r.GetShard()
	if shard > block.Shards || len(encoding.GetChecksums()) != block.Shards {
		return errs.Errorf(errs.Invalid, "segment %d has no shard %d", r.GetFrom().GetSegment(), shard)
	}
	size := block.ShardSize(encoding.GetLength())
	buf, release := n.space(min(piece, size))
	defer release()
	records, releaseRecords := n.space(packed(size))
	defer releaseRecords()
	var sum uint32
	for at := int64(0); at < size; at += piece {
		p := buf[:min(piece, size-at)]
		if err := cmp.Or(n.readShard(ctx, r.GetFrom(), shard, p, at), n.admit(n.Worker)); err != nil {
			return err
		}
		if err := file.AppendRecords(segment.PackShard(records[:0], r.GetReplica(), at, p)); err != nil {
			return err
		}
		sum = block.UpdateChecksum(sum, p)
	}
	if sum != encoding.GetChecksums()[shard-1] {
		return errs.Errorf(errs.Unknown, "shard %d of segment %d was rebuilt with another checksum than it had", shard, r.GetFrom().GetSegment()).
			WithHint("check the memory of its workers")
	}
	return file.Sync()
}
