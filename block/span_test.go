package block_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"millrace/block"
	"millrace/internal/testmode"
)

// records models a segment: the lengths of its records by their positions.
type records struct {
	lengths map[int64]int64
	end     int64
}

func (r *records) append(offset, length, maxRecord int64) block.Span {
	s := block.Span{Offset: offset, Length: length, Segment: 1, Position: r.end, Stride: min(length, maxRecord)}
	for ; length > 0; length -= s.Stride {
		r.lengths[r.end] = min(length, s.Stride)
		r.end += block.RecordHeader + min(length, s.Stride)
	}
	return s
}

// places returns where in the segment each byte of a span lies.
func (r *records) places(t *testing.T, s block.Span) (all []int64) {
	t.Helper()
	if s.Valid() == s.IsEmpty() {
		t.Fatalf("%#v: valid is %v", s, s.Valid())
	}
	for i := s.Skip; i < s.Skip+s.Length; i++ {
		record := s.Position + i/s.Stride*(block.RecordHeader+s.Stride)
		if n := r.lengths[record]; i%s.Stride >= n || n > s.Stride {
			t.Fatalf("%#v: byte %d is in a record of %d bytes", s, i, n)
		}
		all = append(all, record+block.RecordHeader+i%s.Stride)
	}
	return all
}

func someExtent(rng *rand.Rand) block.Extent {
	return block.Extent{Offset: rng.Int64N(20), Length: rng.Int64N(20)}
}

func TestSpanCutAndWithout(t *testing.T) {
	t.Parallel()
	rng := testmode.Rand(t)
	for range testmode.Size(2000, 50_000) {
		r := records{lengths: map[int64]int64{}}
		s, e := r.append(rng.Int64N(5), 1+rng.Int64N(30), 1+rng.Int64N(6)).Cut(someExtent(rng)), someExtent(rng)
		all := r.places(t, s)
		from, to := min(max(e.Offset-s.Offset, 0), s.Length), min(max(e.End()-s.Offset, 0), s.Length)
		before, behind := s.Without(e)
		for i, part := range []block.Span{before, s.Cut(e), behind} {
			bounds := []int64{0, from, to, s.Length}[i:]
			if !slices.Equal(r.places(t, part), all[bounds[0]:bounds[1]]) || !part.IsEmpty() && part.Offset != s.Offset+bounds[0] {
				t.Fatalf("%#v and %v: part %d is %#v", s, e, i, part)
			}
		}
	}
}

func TestSpanJoin(t *testing.T) {
	t.Parallel()
	rng, joins := testmode.Rand(t), 0
	for range testmode.Size(5000, 100_000) {
		r := records{lengths: map[int64]int64{}}
		s := r.append(0, 1+rng.Int64N(8), 4)
		for range 4 {
			next := r.append(s.End()+rng.Int64N(3)-1, 1+rng.Int64N(8), 2+rng.Int64N(3))
			if rng.IntN(3) == 0 {
				s, next = s.Cut(someExtent(rng)), next.Cut(someExtent(rng))
			}
			if !s.Valid() || !next.Valid() {
				break
			}
			joined, ok := s.Join(next)
			if !ok {
				s = next
				continue
			}
			if joined.Offset != s.Offset || joined.End() != next.End() || !slices.Equal(r.places(t, joined), append(r.places(t, s), r.places(t, next)...)) {
				t.Fatalf("%#v and %#v make %#v", s, next, joined)
			}
			s, joins = joined, joins+1
		}
	}
	if joins < 100 {
		t.Errorf("only %d spans were joined", joins)
	}
	r := records{lengths: map[int64]int64{}}
	s, next := r.append(0, 4, 4), r.append(4, 4, 4)
	again := s
	again.Offset = 2
	if _, ok := s.Cut(block.Extent{Length: 2}).Join(again); ok {
		t.Error("a part of a record was joined with the record's start")
	}
	next.Segment++
	if _, ok := s.Join(next); ok {
		t.Error("spans of two segments were joined")
	}
}
