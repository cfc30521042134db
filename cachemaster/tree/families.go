package tree

import (
	"iter"
	"slices"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
)

// A content and those that were copied from it are a family. Each member has extents of its own, but
// where two have the same bytes of a segment at the same offset, these count once: as live bytes of the
// segment, and towards the quota. They move together, and count until the last member drops them.

// familyOf returns the ID of a content's family; 0 if it has none.
func (t *Tx) familyOf(content uint64) uint64 { return number(t.get(key(families, content))) }

// relatives returns the other members of a content's family, the youngest first.
func (t *Tx) relatives(content uint64) (others []uint64) {
	if family := t.familyOf(content); family != 0 {
		for rest := range t.scan(key(members, family), "") {
			if number(rest) != content {
				others = append(others, number(rest))
			}
		}
		slices.Reverse(others)
	}
	return others
}

// relate has a content join the family of another one, which founds it if need be.
func (t *Tx) relate(from, to uint64) {
	if t.familyOf(from) == 0 {
		t.joinFamily(from, from)
	}
	if content := need[api.TreeContent](t, key(contents, from)); content.GetCharged() > 0 { // the family counts the same bytes
		content.Charged = 0
		t.save(key(contents, from), content)
	}
	t.joinFamily(to, t.familyOf(from))
}

func (t *Tx) joinFamily(content, family uint64) {
	t.put(key(families, content), encodeNumber(family))
	t.put(key(members, family, content), nil)
}

// leaveFamily is for a content that has no extents any more.
func (t *Tx) leaveFamily(content uint64) {
	others := t.relatives(content)
	if t.dropMember(content); len(others) != 1 {
		return
	}
	last := load[api.TreeContent](t, key(contents, others[0]))
	if n, _ := t.Inode(last.GetInode()); last.GetCopied() && last.GetUsers() == 0 && n.GetLinks() > 0 && n.GetContent() == others[0] {
		t.dropMember(others[0]) // its bytes count for its file again, so that a rewrite needs no further quota
		t.nextNumber()          // for Verify
	}
}

func (t *Tx) dropMember(content uint64) {
	if family := t.familyOf(content); family != 0 {
		t.delete(key(families, content))
		t.delete(key(members, family, content))
	}
}

// common returns the parts of a span that a content has too.
func (t *Tx) common(content uint64, span block.Span) (parts []block.Span) {
	for other := range t.Spans(content, span.Extent) {
		if span.SameBytes(other) {
			parts = append(parts, span.Cut(other.Extent))
		}
	}
	return parts
}

// except returns the parts of a span that none of some contents has, in order.
func (t *Tx) except(contents []uint64, span block.Span) []block.Span {
	left := []block.Span{span}
	for i := 0; i < len(contents) && len(left) > 0; i++ {
		var next []block.Span
		for _, rest := range left {
			for _, part := range t.common(contents[i], rest) {
				var before block.Span
				before, rest = rest.Without(part.Extent)
				next = append(next, before)
			}
			next = append(next, rest)
		}
		left = slices.DeleteFunc(next, func(s block.Span) bool { return s.IsEmpty() })
	}
	return left
}

// counted returns the parts of a content's span that no older relative has.
func (t *Tx) counted(content uint64, span block.Span) []block.Span {
	return t.except(slices.DeleteFunc(t.relatives(content), func(id uint64) bool { return id > content }), span)
}

func lengthOf(spans []block.Span) (bytes int64) {
	for _, span := range spans {
		bytes += span.Length
	}
	return bytes
}

// SpansIn yields the live bytes of a segment, each once, with a content that has them and in the
// order of those. It begins behind the extent of afterContent that ends at afterEnd.
func (t *Tx) SpansIn(segment, afterContent uint64, afterEnd int64) iter.Seq2[uint64, block.Span] {
	return func(yield func(uint64, block.Span) bool) {
		for rest := range t.scan(key(bySegment, segment), key(bySegment, afterContent, uint64(afterEnd)+1)[1:]) {
			content, span := number(rest), wire.ToSpan(need[api.TreeExtent](t, key(extents)+rest))
			for _, part := range t.counted(content, span) {
				if (content != afterContent || part.End() > afterEnd) && !yield(content, part) {
					return
				}
			}
		}
	}
}
