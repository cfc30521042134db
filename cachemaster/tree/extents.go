package tree

import (
	"iter"
	"slices"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
)

// Spans yields the extents of a content that overlap e, whole and in order.
func (t *Tx) Spans(content uint64, e block.Extent) iter.Seq[block.Span] {
	return func(yield func(block.Span) bool) {
		for _, value := range t.scan(key(extents, content), string(encodeNumber(uint64(e.Offset)+1))) {
			if span := wire.ToSpan(decode[api.TreeExtent](t, value)); span.Offset >= e.End() || !yield(span) {
				return
			}
		}
	}
}

// punch makes a hole. It returns how many bytes were there, and how many of them no relative has.
func (t *Tx) punch(content uint64, hole block.Extent) (dropped, freed int64) {
	spans := slices.Collect(t.Spans(content, hole))
	if len(spans) == 0 {
		return 0, 0
	}
	relatives := t.relatives(content)
	for _, span := range spans {
		gone := t.cutOut(content, span, hole)
		last := lengthOf(t.except(relatives, gone))
		if dropped, freed = dropped+gone.Length, freed+last; last > 0 {
			t.addLive(span.Segment, -last)
		}
	}
	return dropped, freed
}

// cutOut takes a hole out of one extent, and returns what was there. Its segment is not told.
func (t *Tx) cutOut(content uint64, span block.Span, hole block.Extent) block.Span {
	t.deleteSpan(content, span)
	before, behind := span.Without(hole)
	t.putSpan(content, before)
	t.putSpan(content, behind)
	return span.Cut(hole)
}

// insert puts a span into a hole.
func (c *change) insert(content uint64, span block.Span) error {
	if span.IsSaved() {
		return c.insertSaved(content, span)
	} else if span.Segment == block.InlineSegment {
		return c.insertInline(content, span)
	}
	s := c.Segment(span.Segment)
	if !c.isHolder(s) || s.GetVolume() != c.op.GetVolume() {
		return errs.Errorf(errs.Unknown, "the worker no longer holds segment %d, since it had lost contact with the masters", span.Segment).
			WithHint("write the file again")
	}
	c.putCounted(content, span, s)
	return nil
}

// putCounted is putJoined, and has the segment count the span.
func (c *change) putCounted(content uint64, span block.Span, s *api.TreeSegment) {
	extend(s, span)
	c.noteChange(s)
	c.saveSegment(span.Segment, s)
	c.putJoined(content, span)
}

// putJoined is putSpan, and makes one extent of it and the one before if it can.
func (c *change) putJoined(content uint64, span block.Span) {
	if value := c.get(key(extents, content, uint64(span.Offset))); value != nil {
		before := wire.ToSpan(decode[api.TreeExtent](c.Tx, value))
		if joined, ok := before.Join(span); ok {
			c.deleteSpan(content, before)
			span = joined
		}
	}
	c.putSpan(content, span)
}

func (c *change) moveAll(moves []*api.TreeMove) error {
	var targets []*api.TreeExtent
	for _, move := range moves {
		targets = append(targets, move.GetTo())
	}
	err := c.checkQuorums(targets)
	for i := 0; i < len(moves) && err == nil; i++ {
		err = c.move(moves[i])
	}
	return err
}

// move puts a span where its content still has the bytes that were copied, and where its relatives have those. They
// keep their age. Without savepoints a content only loses extents in a sealed segment, so that TreeMove.was may be missing.
func (c *change) move(op *api.TreeMove) error {
	to, from := wire.ToSpan(op.GetTo()), c.Segment(op.GetFrom())
	was := wire.ToSpan(op.GetWas())
	if !to.Valid() || op.GetWas() != nil && !was.Valid() || from.GetHolder() != 0 {
		return errs.Errorf(errs.Invalid, "the move from segment %d is not valid", op.GetFrom())
	}
	if target := c.Segment(to.Segment); c.isHolder(target) {
		target.Compacted, target.Asked = target.GetCompacted() || !op.GetInline(), target.GetAsked() || from.GetAsked()
		c.saveSegment(to.Segment, target)
	}
	c.changedNs = from.GetChangedNs()
	for _, old := range slices.Collect(c.Spans(op.GetContent(), to.Extent)) {
		if part := to.Cut(old.Extent); old.Segment == op.GetFrom() && (op.GetWas() == nil || old.SameBytes(was)) {
			c.moveRelatives(op.GetContent(), old.Cut(part.Extent), part)
			c.punch(op.GetContent(), part.Extent)
			if err := c.insert(op.GetContent(), part); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *change) moveRelatives(content uint64, from, to block.Span) {
	for _, relative := range c.relatives(content) {
		for _, part := range c.common(relative, from) {
			for _, span := range slices.Collect(c.Spans(relative, part.Extent)) {
				c.cutOut(relative, span, part.Extent)
			}
			c.putJoined(relative, to.Cut(part.Extent))
		}
	}
}

func (t *Tx) putSpan(content uint64, span block.Span) {
	if !span.IsEmpty() {
		t.save(key(extents, content, uint64(span.End())), wire.FromSpan(span))
		t.put(key(bySegment, span.Segment, content, uint64(span.End())), nil)
	}
}

func (t *Tx) deleteSpan(content uint64, span block.Span) {
	t.delete(key(extents, content, uint64(span.End())))
	t.delete(key(bySegment, span.Segment, content, uint64(span.End())))
}
