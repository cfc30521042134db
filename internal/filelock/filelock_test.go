package filelock

import (
	"math/rand/v2"
	"slices"
	"testing"
)

const (
	free = iota
	shared
	exclusive
)

// model has the mode of each byte. Its last one stands for all from there on.
type model [12]int

func (m *model) set() (s Set) {
	for i, mode := range m {
		r := rangeOf(i, i, mode)
		if mode != free && i > 0 && m[i-1] == mode {
			s[len(s)-1].End = r.End
		} else if mode != free {
			s = append(s, r)
		}
	}
	return s
}

func rangeOf(first, last, mode int) Range {
	r := Range{Start: uint64(first), End: uint64(last), Exclusive: mode == exclusive}
	if last == len(model{})-1 {
		r.End = EOF
	}
	return r
}

func TestSetAgreesWithModel(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	var m model
	var s Set
	for range 20_000 {
		a, b, mode := random.IntN(len(m)), random.IntN(len(m)), random.IntN(3)
		r, bytes := rangeOf(min(a, b), max(a, b), mode), m[min(a, b):max(a, b)+1]
		before, old := s, m.set()
		if s = s.Without(r); mode != free {
			conflict := before.Conflict(r)
			if want := slices.Max(bytes)+mode > exclusive; (conflict != nil) != want {
				t.Fatalf("%v: the conflict with %v is %v", before, r, conflict)
			}
			if want := slices.Min(bytes) >= mode; before.Covers(r) != want {
				t.Fatalf("%v covers %v: want %v", before, r, want)
			}
			s = before.With(r)
		}
		for i := range bytes {
			bytes[i] = mode
		}
		if !slices.Equal(s, m.set()) || !s.Valid() || !slices.Equal(before, old) {
			t.Fatalf("%v in mode %d made %v of %v, and left %v; want %v", r, mode, s, old, before, m.set())
		}
	}
}

func TestInvalidSets(t *testing.T) {
	t.Parallel()
	var many Set
	for i := range uint64(MaxRanges + 1) {
		many = append(many, Range{Start: i, End: i})
	}
	for _, s := range []Set{{{Start: 1}}, {{End: EOF + 1}}, {{End: 1}, {Start: 1, End: 2}}, many} {
		if s.Valid() {
			t.Errorf("%d ranges from %v on are valid", len(s), s[0])
		}
	}
}
