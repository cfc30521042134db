package tree

import (
	"slices"
	"strings"
	"testing"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
)

// writeInline returns a commit that appends each text as an extent.
func (f *fixture) writeInline(name string, texts ...string) *api.TreeOp {
	c := &api.TreeCommit{At: at(f.root, name), AppendFrom: new(int64(0))}
	for _, text := range texts {
		c.Extents, c.Size = append(c.Extents, inline(c, c.GetSize(), text)), c.GetSize()+int64(len(text))
	}
	return f.stamped(opOf(c))
}

// sendsBack wants a commit to be refused so that its worker writes the bytes into a segment.
func (f *fixture) sendsBack(op *api.TreeOp) {
	f.t.Helper()
	f.refused(errs.Unknown, op)
	rewrite := f.apply(op).GetRewrite()
	f.require(slices.Equal(rewrite, []uint64{block.InlineSegment}), "the worker is to write %v again", rewrite)
}

func TestInlineBytesStayWithinTheirBudget(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.sendsBack(f.writeInline("many", slices.Repeat([]string{"x"}, maxInlineExtents+1)...))
	for left := MaxInlineSegments - 1; left > 0; left -= maxInlineExtents {
		f.ok(f.writeInline("many", slices.Repeat([]string{"x"}, min(left, maxInlineExtents))...))
	}
	f.sendsBack(f.writeInline("f", "a", "b"))
	last := f.writeInline("f", "a")
	f.ok(last)
	f.ok(last) // a repetition is not taken for one beyond the budget
	f.sendsBack(f.writeInline("f", "b"))

	for _, ids := range f.InlineSegments() { // of one worker
		f.ok(f.stamped(opOf(f.compaction(ids[MaxInlineSegments-1]))))
	}
	f.require(!f.Segment(f.segment).GetCompacted(), "the segment counts as compacted, and would be encoded however small")
	got, err := f.read(inodeOf(f.ok(f.writeInline("f", "b"))))
	f.require(got == "ab" && err == nil, "the file has %q, %v", got, err)
	f.checkInvariants()
}

func TestInlineBytesThatAreRefused(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	damaged := f.writeInline("f", "text")
	damaged.GetCommit().GetInline().Data[0]++
	f.sendsBack(damaged)
	f.sendsBack(f.writeInline("f", strings.Repeat("x", block.MaxInline), "x"))

	beyond := f.writeInline("f", "text")
	beyond.GetCommit().GetExtents()[0].Skip++
	f.refused(errs.Invalid, beyond)

	f.sendsBack(f.stamped(opOf(&api.TreeDraftStep{
		Kind: api.TreeDraftStep_KIND_SAVE, Ref: &api.DraftRef{Slot: strings.Repeat("s", minSlot), Sequence: 1},
		Savepoint: &api.Savepoint{Number: 1}, Extents: f.writeInline("f", "text").GetCommit().GetExtents(),
	})))
}
