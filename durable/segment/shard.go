package segment

import (
	"errors"
	"fmt"
	"slices"

	"millrace/block"
	"millrace/internal/errs"
)

// The file of a shard is that of a segment whose ID is the shard's; see package erasure.

// PackShard appends to buf the records with the bytes p of a shard. They lie at an offset in it
// that is a multiple of block.ShardRecord.
func PackShard(buf []byte, id uint64, offset int64, p []byte) []byte {
	position := block.ShardSpan(id, block.Extent{Offset: offset, Length: 1}).Position
	for data := range slices.Chunk(p, block.ShardRecord) {
		buf = append(append(buf, recordHeader(id, position, 0, data)...), data...)
		position += block.RecordHeader + int64(len(data))
	}
	return buf
}

// Unpack fills the beginning of p, which is for the bytes of a span, from records that begin with
// the span's first one. It returns how many bytes they have given, which is at least one.
func Unpack(p, records []byte, span block.Span) (n int, _ error) {
	for at, skip := span.Position, span.Skip; n == 0 || n < len(p) && len(records) > 0; at, skip = at+block.RecordHeader+span.Stride, 0 {
		data, err := parseRecord(span.Segment, at, records)
		if err == nil && int64(len(data)) < min(skip+int64(len(p)-n), span.Stride) {
			err = errors.New("it is shorter than its extent")
		}
		if err != nil {
			return 0, errs.E(errs.Unavailable, "", "", fmt.Errorf("the record at %d was damaged on its way: %w", at, err))
		}
		n, records = n+copy(p[n:], data[skip:]), records[block.RecordHeader+len(data):]
	}
	return n, nil
}
