// Package filelock is the arithmetic of byte-range locks, which mounts and masters share. A lock
// of flock(2) is a range over the whole file.
package filelock

import (
	"math"
	"slices"
	"sort"
)

const (
	// EOF is the end of a range that has none.
	EOF = math.MaxInt64
	// MaxRanges bounds a Set.
	MaxRanges = 4096
)

// Range is the locked bytes from Start to End, both included.
type Range struct {
	Start, End uint64
	Exclusive  bool
}

// Set is what one owner has locked of a file: ranges in order, without overlap. It is never changed
// in place.
type Set []Range

// Valid reports whether s is a Set.
func (s Set) Valid() bool {
	for i, r := range s {
		if r.Start > r.End || r.End > EOF || i > 0 && r.Start <= s[i-1].End {
			return false
		}
	}
	return len(s) <= MaxRanges
}

// touched returns the bounds of the part of s that overlaps r.
func (s Set) touched(r Range) (first, end int) {
	first = sort.Search(len(s), func(i int) bool { return s[i].End >= r.Start })
	return first, sort.Search(len(s), func(i int) bool { return s[i].Start > r.End })
}

// Within returns the ranges that overlap r, uncut.
func (s Set) Within(r Range) Set {
	first, end := s.touched(r)
	return s[first:end]
}

// Conflict returns a range that keeps another owner from locking r; nil if there is none.
func (s Set) Conflict(r Range) *Range {
	for _, held := range s.Within(r) {
		if held.Exclusive || r.Exclusive {
			return &held
		}
	}
	return nil
}

// Covers reports whether s has all of r, exclusively if r is.
func (s Set) Covers(r Range) bool {
	for _, held := range s.Within(r) {
		if held.Start > r.Start || r.Exclusive && !held.Exclusive {
			break
		}
		if r.Start = held.End + 1; r.Start > r.End {
			return true
		}
	}
	return false
}

// HasExclusive reports whether any range is exclusive.
func (s Set) HasExclusive() bool {
	return slices.ContainsFunc(s, func(r Range) bool { return r.Exclusive })
}

// Without returns s with the bytes of r unlocked.
func (s Set) Without(r Range) Set {
	first, end := s.touched(r)
	var kept Set
	if first < end && s[first].Start < r.Start {
		kept = append(kept, Range{s[first].Start, r.Start - 1, s[first].Exclusive})
	}
	if first < end && s[end-1].End > r.End {
		kept = append(kept, Range{r.End + 1, s[end-1].End, s[end-1].Exclusive})
	}
	return slices.Concat(s[:first], kept, s[end:])
}

// With returns s with r in place of what it had of those bytes. Neighbors of one kind are merged.
func (s Set) With(r Range) Set {
	s = s.Without(r)
	first, end := s.touched(r)
	if first > 0 && s[first-1].End+1 == r.Start && s[first-1].Exclusive == r.Exclusive {
		first, r.Start = first-1, s[first-1].Start
	}
	if end < len(s) && s[end].Start == r.End+1 && s[end].Exclusive == r.Exclusive {
		end, r.End = end+1, s[end].End
	}
	return slices.Replace(s, first, end, r)
}
