package tree

import (
	"slices"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
)

// The shards of a segment are among its replicas, each with its number, so that they are buried,
// retained and listed like those.

// MaxAsked bounds the segments of one TreeEncode.
const MaxAsked = 1024

// Encoded reports whether a segment is kept as shards.
func Encoded(s *api.TreeSegment) bool { return s.GetEncoding() != nil }

// needed returns how many good replicas, or different shards, give all bytes of a segment.
func needed(s *api.TreeSegment) uint32 {
	if Encoded(s) {
		return block.DataShards
	}
	return 1
}

func (c *change) encode(op *api.TreeEncode) error {
	if op.GetSegment() == 0 {
		return c.askToEncode(op.GetAsk())
	}
	id, s := op.GetSegment(), c.Segment(op.GetSegment())
	var err error
	switch {
	case s == nil:
		err = errs.Errorf(errs.NotFound, "segment %d was freed", id)
	case s.GetHolder() != 0 || IsInline(s) || Encoded(s):
		err = errs.Errorf(errs.Invalid, "segment %d is held, inline, or encoded already", id)
	case op.GetEncoding() == nil:
		err = c.beginShards(s, op.GetWorkers())
	default:
		err = c.switchToShards(s, op.GetAttempt(), op.GetEncoding())
	}
	if err == nil {
		c.saveSegment(id, s)
	}
	return err
}

func (c *change) askToEncode(ids []uint64) error {
	if len(ids) > MaxAsked {
		return errs.Errorf(errs.Invalid, "up to %d segments are asked for at a time", MaxAsked)
	}
	for _, id := range ids {
		if s := c.Segment(id); s != nil {
			s.Asked = true
			c.saveSegment(id, s)
		}
	}
	return nil
}

// beginShards records the empty shards of an attempt. Their IDs follow each other, and the first
// one stands for the attempt.
func (c *change) beginShards(s *api.TreeSegment, workers []string) error {
	different := slices.Compact(slices.Sorted(slices.Values(workers)))
	if len(workers) != block.Shards || len(different) != block.Shards || slices.ContainsFunc(workers, func(w string) bool { return w == "" || len(w) > maxID }) {
		return errs.Errorf(errs.Invalid, "shards need %d different workers", block.Shards)
	}
	c.result.Id = c.Counter() + 1
	for i, worker := range workers {
		s.Replicas = append(s.Replicas, &api.TreeReplica{Worker: worker, Id: c.nextNumber(), Shard: uint32(i + 1)})
	}
	return nil
}

// switchToShards has the shards of one attempt take the place of all else.
func (c *change) switchToShards(s *api.TreeSegment, attempt uint64, encoding *api.SegmentEncoding) error {
	if encoding.GetLength() < s.GetLength() || len(encoding.GetChecksums()) != block.Shards {
		return errs.Errorf(errs.Invalid, "the shards do not have the whole segment")
	}
	var shards []*api.TreeReplica
	for _, r := range s.GetReplicas() {
		if r.GetShard() == 0 || r.GetId() != attempt+uint64(r.GetShard())-1 || r.GetDamaged() {
			c.bury(r)
			continue
		}
		r.Length, shards = block.ShardFile(encoding.GetLength()), append(shards, r)
	}
	if len(shards) != block.Shards {
		return errs.Errorf(errs.Stale, "a shard was dropped while it was written")
	}
	s.Replicas, s.Encoding, s.Asked = shards, encoding, false
	return nil
}
