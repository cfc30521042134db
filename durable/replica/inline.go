package replica

import (
	"bytes"
	"context"
	"fmt"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
)

// A few bytes need no sync here if they go to the masters with their commit. If those refuse them, Commit writes
// them again, as it does for a segment that has lost its quorum.

// WriteInline is Write for the first bytes of a batch, which stay in memory. It reports false if they must be written.
func (b *Batch) WriteInline(inode uint64, offset int64, data []byte) bool {
	length := int64(len(data))
	if b.bytes > 0 || b.inline != nil || length > block.MaxInline { // the spans of two such writes would look the same
		return false
	}
	b.inode, b.inline, b.bytes = inode, wire.FromInline(bytes.Clone(data)), length
	b.spans.Set(offset+length, block.Span{Offset: offset, Length: length, Segment: block.InlineSegment, Stride: length})
	return true
}

// Inline returns the bytes of its spans in block.InlineSegment; nil if it never had any, or has written them.
func (b *Batch) Inline() *api.InlineBytes { return b.inline }

// readInline is Read for a segment that the masters keep.
func (*Node) readInline(_ context.Context, of *api.SegmentPlaces, p []byte, offset int64, spans []block.Span) error {
	intact := wire.IsIntact(of.GetInline())
	for _, span := range spans {
		data, ok := wire.InlinePart(of.GetInline(), span)
		if !ok || !intact {
			return errs.E(errs.Corrupt, "", "", fmt.Errorf("the masters' bytes of segment %d are damaged", of.GetSegment())).WithHint(fsckHint)
		}
		copy(p[span.Offset-offset:], data)
	}
	return nil
}
