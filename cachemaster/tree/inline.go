package tree

import (
	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
)

// A small commit may bring its bytes along. Each of its extents then gets an inline segment, which has the bytes in
// its record and no replicas. It is shared, counted and freed as any other, and ends when its extents are moved.

const (
	// MaxInlineSegments bounds those of all volumes, and so their bytes to 64 MiB.
	MaxInlineSegments = 4096
	// maxInlineExtents bounds those of one commit.
	maxInlineExtents = 16
)

// InlineOrigin is the worker that has committed an inline segment, and its volume.
type InlineOrigin struct {
	Volume uint64
	Worker string
}

// IsInline reports whether the masters have the bytes of a segment.
func IsInline(s *api.TreeSegment) bool { return s.GetInline() != nil }

// CountInline returns the number of inline segments.
func (t *Tx) CountInline() int { return int(number(t.get(inlineKey))) }

// InlineSegments returns their IDs, the oldest first. It reads none of their bytes.
func (t *Tx) InlineSegments() map[InlineOrigin][]uint64 {
	all := make(map[InlineOrigin][]uint64)
	for rest, value := range t.scan(key(inlined), "") {
		volume, worker := splitNumber(string(value))
		from := InlineOrigin{volume, worker}
		all[from] = append(all[from], number(rest))
	}
	return all
}

// takesInline reports whether the operation has intact bytes for its inline extents, and the budget is enough.
func (c *change) takesInline(extents []*api.TreeExtent) bool {
	count, bytes := 0, c.op.GetCommit().GetInline()
	for _, e := range extents {
		if e.GetSegment() == block.InlineSegment {
			count++
		}
	}
	return count <= min(maxInlineExtents, MaxInlineSegments-c.CountInline()) &&
		bytes != nil && len(bytes.GetData()) <= block.MaxInline && wire.IsIntact(bytes)
}

// insertInline is insert for a span of block.InlineSegment.
func (c *change) insertInline(content uint64, span block.Span) error {
	data, ok := wire.InlinePart(c.op.GetCommit().GetInline(), span)
	if !ok {
		return errs.Errorf(errs.Invalid, "the extent at %d is not within the bytes of its commit", span.Offset)
	}
	id := c.nextNumber()
	c.put(key(inlined, id), append(encodeNumber(c.op.GetVolume()), c.Session(c.op.GetStamp().GetSession()).GetWorker()...))
	c.put(inlineKey, encodeNumber(uint64(c.CountInline()+1)))
	c.putCounted(content, block.Span{Extent: span.Extent, Segment: id, Stride: span.Length}, &api.TreeSegment{
		Volume: c.op.GetVolume(), Written: span.Length, Inline: wire.FromInline(data),
	})
	return nil
}

// forgetInline is for a segment that is freed.
func (t *Tx) forgetInline(id uint64) {
	t.delete(key(inlined, id))
	if left := t.CountInline() - 1; left > 0 {
		t.put(inlineKey, encodeNumber(uint64(left)))
	} else {
		t.delete(inlineKey)
	}
}
