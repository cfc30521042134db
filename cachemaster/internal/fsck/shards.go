package fsck

import (
	"context"
	"slices"

	"millrace/block"
	"millrace/cachemaster/upkeep"
)

// enoughShards reports whether four different shards give something.
func enoughShards(shards []upkeep.Copy, gives func(upkeep.Copy) bool) bool {
	numbers := make(map[uint32]bool)
	return slices.ContainsFunc(shards, func(c upkeep.Copy) bool {
		if number := c.Replica.GetShard(); !numbers[number] && gives(c) {
			numbers[number] = true
		}
		return len(numbers) == block.DataShards
	})
}

// readShards reports whether the shards of a segment give a span within one record.
func (n *namer) readShards(ctx context.Context, standing upkeep.Standing, record block.Span) bool {
	for number, part := range block.InShards(standing.EncodedLength, block.Extent{Offset: record.Reach() - record.Length, Length: record.Length}) {
		gives := func(c upkeep.Copy) bool { return n.read(ctx, c, block.ShardSpan(c.Replica.GetId(), part)) }
		itself := func(c upkeep.Copy) bool { return c.Replica.GetShard() == number && gives(c) }
		if !slices.ContainsFunc(standing.Copies, itself) && !enoughShards(standing.Copies, gives) {
			return false
		}
	}
	return true
}
