package wire

import (
	"millrace/api"
	"millrace/block"
)

// FromSpan returns the message of s.
func FromSpan(s block.Span) *api.TreeExtent {
	return &api.TreeExtent{Offset: s.Offset, Length: s.Length, Segment: s.Segment, Position: s.Position, Skip: s.Skip, Stride: s.Stride}
}

// ToSpan is the reverse of FromSpan.
func ToSpan(m *api.TreeExtent) block.Span {
	return block.Span{
		Offset: m.GetOffset(), Length: m.GetLength(),
		Segment: m.GetSegment(), Position: m.GetPosition(), Skip: m.GetSkip(), Stride: m.GetStride(),
	}
}

// FromExtent returns the message of e.
func FromExtent(e block.Extent) *api.ByteRange {
	return &api.ByteRange{Offset: e.Offset, Length: e.Length}
}

// ToExtent is the reverse of FromExtent.
func ToExtent(m *api.ByteRange) block.Extent {
	return block.Extent{Offset: m.GetOffset(), Length: m.GetLength()}
}

// FromInline returns bytes with their checksum.
func FromInline(data []byte) *api.InlineBytes {
	return &api.InlineBytes{Data: data, Checksum: block.Checksum(data)}
}

// IsIntact reports whether bytes have their checksum.
func IsIntact(m *api.InlineBytes) bool { return block.Checksum(m.GetData()) == m.GetChecksum() }

// InlinePart returns the bytes of a span in a segment whose only record is m, unless it is not within that.
func InlinePart(m *api.InlineBytes, s block.Span) (_ []byte, ok bool) {
	if !s.Valid() || s.Position != 0 || s.Skip+s.Length > min(s.Stride, int64(len(m.GetData()))) {
		return nil, false
	}
	return m.GetData()[s.Skip:][:s.Length], true
}
