package replica

import (
	"iter"
	"slices"

	"millrace/block"
)

// Once the leader has entered bytes of a batch into a savepoint, it may move them. The batch then keeps only
// their ranges, and lets go of their segments.

// Unsaved is Within without the saved spans.
func (b *Batch) Unsaved(e block.Extent) iter.Seq[block.Span] {
	return func(yield func(block.Span) bool) {
		b.Within(e)(func(span block.Span) bool { return span.IsSaved() || yield(span) })
	}
}

// Fork returns a batch with the unsaved spans, and those. It can be committed while b is written. The caller calls Release.
func (b *Batch) Fork() (*Batch, []block.Span) {
	fork, spans := b.node.NewBatch(b.use.volume), slices.Collect(b.Unsaved(block.Extent{Length: block.MaxWritten}))
	fork.inode, fork.session, fork.inline = b.inode, b.session, b.inline
	for _, span := range spans {
		fork.spans.Set(span.End(), span)
		fork.bytes += span.Length
		if p := b.segments[span.Segment]; p != nil {
			fork.segments[span.Segment] = p
		}
	}
	for _, p := range fork.segments {
		b.node.holds.share(p)
	}
	return fork, spans
}

// MarkSaved notes that the spans of a Fork are saved, as far as they were not changed since.
func (b *Batch) MarkSaved(spans []block.Span) {
	for _, span := range spans {
		for _, now := range slices.Collect(b.Within(span.Extent)) {
			if e := now.Intersect(span.Extent); now.SameBytes(span) {
				b.appended[span.Segment] -= e.Length
				b.held -= e.Length
				b.PutSaved(e)
			}
		}
	}
	if b.trim(b.own); b.frees {
		b.frees = false
		b.node.hurry()
	}
}

// PutSaved enters a range that is saved. Short ones stay apart, so that Len tells of the savepoint's extents too.
func (b *Batch) PutSaved(e block.Extent) {
	b.Punch(e)
	b.bytes, b.saved = b.bytes+e.Length, b.saved+e.Length
	if before, _ := b.spans.Get(e.Offset); before.IsSaved() && e.Length >= block.MaxRecord {
		b.spans.Delete(e.Offset)
		e = block.Extent{Offset: before.Offset, Length: before.Length + e.Length}
	}
	b.spans.Set(e.End(), block.SavedSpan(e))
}

// Rotate ends the batch's own segment if that would be placed differently now, so that repairs and drains can copy it.
func (b *Batch) Rotate() {
	if b.own != nil && b.epoch != b.node.peers.currentEpoch() {
		b.node.holds.retire(b.own)
		b.own = nil
		b.Trim()
	}
}

// Expired reports whether the session in which the batch began has ended.
func (b *Batch) Expired() bool { return b.session != 0 && b.session != b.node.Leader.Session() }
