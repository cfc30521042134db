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
		Extent:  block.Extent{Offset: m.GetOffset(), Length: m.GetLength()},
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
