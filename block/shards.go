package block

import "iter"

// The layout of an encoded segment; see durable/erasure/FORMAT.md.
const (
	// A segment is cut into DataShards, and has Shards with those of parity. They are numbered from 1.
	DataShards = 4
	Shards     = 6
	// MaxEncoded bounds the length of a segment that is encoded. Only tiny records make a longer one.
	MaxEncoded = 2 * MaxSegment
	// ShardRecord is the data of each record in a shard's file but the last.
	ShardRecord = 16 << 10
	// SegmentHeader is the length of what precedes the first record of a file.
	SegmentHeader = 16
)

// ShardSize returns the bytes in each shard of a segment.
func ShardSize(segmentLength int64) int64 { return (segmentLength + DataShards - 1) / DataShards }

// ShardFile returns the length of the file of each shard of a segment.
func ShardFile(segmentLength int64) int64 {
	return ShardSpan(0, Extent{Length: ShardSize(segmentLength)}).Reach()
}

// ShardSpan says where the bytes e of a shard lie in its file.
func ShardSpan(id uint64, e Extent) Span {
	return Span{Length: e.End(), Segment: id, Position: SegmentHeader, Stride: ShardRecord}.Cut(e)
}

// InShards yields the data shards that have the bytes e of a segment, each with its part of them.
func InShards(segmentLength int64, e Extent) iter.Seq2[uint32, Extent] {
	return func(yield func(uint32, Extent) bool) {
		size := ShardSize(segmentLength)
		for i := range int64(DataShards) {
			part := e.Intersect(Extent{Offset: i * size, Length: size})
			if part.Offset -= i * size; !part.IsEmpty() && !yield(uint32(i+1), part) {
				return
			}
		}
	}
}
