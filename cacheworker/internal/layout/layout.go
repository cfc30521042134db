// Package layout tells a worker which parts of a tree's file are not worth caching: its holes, and all of
// it while it is being edited, since each commit makes a new version. It keeps the extents of such versions,
// by which they are read straight from their segments.
//
// Invariants:
//   - The extents of a version give its bytes or an error, however old they are: segments never change.
//   - Without an answer of the leader, a version is cached as any other.
package layout

import (
	"sort"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
)

// Layout is where a range of one version lies. It does not change.
type Layout struct {
	block.Extent // whole pages; empty if the first one has too many extents for one answer

	// Since is the oldest version that this one continues by appends.
	Since  uint64
	Places map[uint64]*api.SegmentPlaces

	spans []block.Span
}

// layoutOf reads the leader's answer about the pages e.
func layoutOf(reply *api.ExtentsReply, e block.Extent) *Layout {
	l := &Layout{Extent: e, Since: reply.GetSince(), Places: reply.GetPlaces()}
	if reply.GetEnd() < e.End() {
		l.Length = pageStart(reply.GetEnd()) - e.Offset
	}
	for _, extent := range reply.GetExtents() {
		l.spans = append(l.spans, wire.ToSpan(extent))
	}
	return l
}

// has is false for nil.
func (l *Layout) has(off int64) bool { return l != nil && l.Offset <= off && off < l.End() }

// Spans returns the extents within e.
func (l *Layout) Spans(e block.Extent) (all []block.Span) {
	for _, span := range l.from(e.Offset) {
		if span.Offset >= e.End() {
			break
		}
		all = append(all, span.Cut(e))
	}
	return all
}

func (l *Layout) from(off int64) []block.Span {
	return l.spans[sort.Search(len(l.spans), func(i int) bool { return l.spans[i].End() > off }):]
}

// run returns the longest beginning of e whose pages are all holes, or all have data.
func (l *Layout) run(e block.Extent) (_ block.Extent, hole bool) {
	if l.IsEmpty() {
		return e.Intersect(block.Extent{Offset: l.Offset, Length: block.PageSize}), false
	}
	end, next := pageStart(e.Offset), l.End() // of the data, and where more follows
	for _, span := range l.from(end) {
		if pageStart(span.Offset) > end {
			next = pageStart(span.Offset)
			break
		}
		end = pageStart(span.End() + block.PageSize - 1)
	}
	if hole = end <= e.Offset; hole {
		end = next
	}
	return e.Intersect(block.Extent{Length: min(end, l.End())}), hole
}

func pageStart(off int64) int64 { return off - off%block.PageSize }
