package block

// The layout of a segment's records; see durable/segment/FORMAT.md.
const (
	// RecordHeader is the length of what precedes a record's data.
	RecordHeader = 24
	// MaxRecord bounds a record's data.
	MaxRecord = PageSize
	// MaxSegment bounds the data of a segment's records together.
	MaxSegment = 64 << 20
)

// Bytes that go to the masters with their commit are inline.
const (
	// MaxInline bounds those of one commit.
	MaxInline = 16 << 10
	// InlineSegment is their segment until they are committed. They are its only record, at position 0.
	InlineSegment = 1<<64 - 1
)

// MinFreeSpace is the space for segments below which a disk counts as full, in bytes. It is more than one write.
const MinFreeSpace = 2 << 20

// Span says where an extent of a file lies in a segment: in records that follow each other
// there. All of these but the last have Stride bytes, so the record of any byte can be computed.
type Span struct {
	Extent // of the file

	Segment  uint64
	Position int64 // of the first record, in the segment
	Skip     int64 // bytes of that record's data before the extent; less than Stride
	Stride   int64
}

// Valid reports whether s is not empty, and lies within the bounds of a file and a segment.
func (s Span) Valid() bool {
	return s.Offset >= 0 && s.Length > 0 && s.Length <= MaxSegment && s.Offset <= MaxWritten-s.Length &&
		s.Position >= 0 && s.Position <= MaxWritten && s.Skip >= 0 && s.Skip < s.Stride && s.Stride <= MaxRecord
}

// Reach returns the position in the segment behind the last byte of s.
func (s Span) Reach() int64 {
	last := s.Cut(Extent{Offset: s.End() - 1, Length: 1})
	return last.Position + RecordHeader + last.Skip + 1
}

// Cut returns the part of s that lies in e, which may be empty.
func (s Span) Cut(e Extent) Span {
	part := s.Intersect(e)
	if part.IsEmpty() {
		return Span{}
	}
	skip := s.Skip + part.Offset - s.Offset
	s.Extent, s.Position, s.Skip = part, s.Position+skip/s.Stride*(RecordHeader+s.Stride), skip%s.Stride
	return s
}

// Without returns the parts of s before and behind e. Each may be empty.
func (s Span) Without(e Extent) (before, behind Span) {
	return s.Cut(Extent{Length: e.Offset}), s.Cut(Extent{Offset: e.End(), Length: max(s.End()-e.End(), 0)})
}

// Join returns one span for s and next, if next continues s both in the file and in the segment.
func (s Span) Join(next Span) (_ Span, ok bool) {
	records, rest := (s.Skip+s.Length)/s.Stride, (s.Skip+s.Length)%s.Stride
	fits := next.Stride == s.Stride || next.Length <= min(next.Stride, s.Stride)
	if rest != 0 || !fits || next.Skip != 0 || next.Stride > s.Stride || next.Offset != s.End() ||
		next.Segment != s.Segment || next.Position != s.Position+records*(RecordHeader+s.Stride) {
		return s, false
	}
	s.Length += next.Length
	return s, true
}

// SameBytes reports whether s and o, which overlap in the file, have that part at the same place of a segment.
func (s Span) SameBytes(o Span) bool {
	ours, theirs := s.Cut(o.Extent), o.Cut(s.Extent)
	return ours.Segment == theirs.Segment && ours.Position == theirs.Position && ours.Skip == theirs.Skip
}

// SavedSpan stands for the bytes e of a draft's savepoint, whose places the masters know. It is not Valid.
// However it is cut or moved, Skip stays its offset there.
func SavedSpan(e Extent) Span { return Span{Extent: e, Skip: e.Offset, Stride: MaxWritten} }

// IsSaved reports whether s is a SavedSpan.
func (s Span) IsSaved() bool { return s.Segment == 0 && s.Stride == MaxWritten }
