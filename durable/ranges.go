package durable

import (
	"slices"
	"sort"

	"millrace/block"
)

// ranges is a set of bytes, as extents in order that do not touch.
type ranges struct {
	all   []block.Extent
	bytes int64
}

// near returns the bounds of the extents that overlap or touch e.
func (r *ranges) near(e block.Extent) (first, end int) {
	return sort.Search(len(r.all), func(i int) bool { return r.all[i].End() >= e.Offset }),
		sort.Search(len(r.all), func(i int) bool { return r.all[i].Offset > e.End() })
}

// within returns what the set has of e.
func (r *ranges) within(e block.Extent) (parts []block.Extent) {
	first, end := r.near(e)
	for _, x := range r.all[first:end] {
		if x = x.Intersect(e); !x.IsEmpty() {
			parts = append(parts, x)
		}
	}
	return parts
}

// count returns how many bytes of e the set has.
func (r *ranges) count(e block.Extent) (n int64) {
	first, end := r.near(e)
	for _, x := range r.all[first:end] {
		n += x.Intersect(e).Length
	}
	return n
}

func (r *ranges) add(e block.Extent) {
	if e.IsEmpty() {
		return
	}
	r.bytes += e.Length - r.count(e)
	first, end := r.near(e)
	if first < end {
		from := min(e.Offset, r.all[first].Offset)
		e = block.Extent{Offset: from, Length: max(e.End(), r.all[end-1].End()) - from}
	}
	r.all = slices.Replace(r.all, first, end, e)
}

// cut removes all from size on.
func (r *ranges) cut(size int64) {
	for len(r.all) > 0 && r.all[len(r.all)-1].End() > size {
		last := &r.all[len(r.all)-1]
		left := max(size-last.Offset, 0)
		r.bytes -= last.Length - left
		if last.Length = left; left == 0 {
			r.all = r.all[:len(r.all)-1]
		}
	}
}
