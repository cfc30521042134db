package tree

import (
	"slices"
	"time"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
)

// A draft outlives its primary by a savepoint: extents that no file has yet. Its record also has the result of
// its commit, so that another primary can repeat that. A client uses one record, a slot, for one draft after the other.

const (
	// DraftTTL is for how long a record outlasts its last use.
	DraftTTL = time.Hour
	// The length of a slot, which nobody else must be able to guess.
	minSlot, maxSlot = 16, 64
	// maxSaved bounds the extents that one commit takes from its savepoint.
	maxSaved = 1 << 20
)

var errDraftGone error = errs.Errorf(errs.Unknown, "what was written has expired, was discarded, or has moved to another worker").
	WithHint("write the file again")

func draftKey(slot string) string { return key(drafts) + slot }

// Draft returns the record of a draft, which is new if it has none. It refuses an attempt that is fenced, or that
// relies on a savepoint which is gone.
func (t *Tx) Draft(volume uint64, ref *api.DraftRef) (*api.TreeDraft, error) {
	if n := len(ref.GetSlot()); n < minSlot || n > maxSlot || ref.GetSequence() == 0 {
		return nil, errs.Errorf(errs.Invalid, "the reference to the draft is not valid")
	}
	d := load[api.TreeDraft](t, draftKey(ref.GetSlot()))
	if d.GetSequence() < ref.GetSequence() {
		d = &api.TreeDraft{Volume: volume, Sequence: ref.GetSequence()}
	}
	switch {
	case d.GetSequence() > ref.GetSequence(), d.GetVolume() != volume:
	case d.GetResult() != nil:
		return d, nil
	case !d.GetEnded() && d.GetAttempt() <= ref.GetAttempt() && d.GetSavepoint().GetNumber() >= ref.GetSaved():
		d.Attempt = ref.GetAttempt()
		return d, nil
	}
	return nil, errDraftGone
}

// Committed returns the result of an operation that commits a draft again; else nil.
func (t *Tx) Committed(op *api.TreeOp) *api.TreeResult {
	if op.GetCommit().GetRef() == nil {
		return nil
	}
	d, _ := t.Draft(op.GetVolume(), op.GetCommit().GetRef()) // the commit gets the refusal
	return d.GetResult()
}

// putDraft fills a slot, or for nil empties it. It frees the savepoint that it displaces.
func (c *change) putDraft(slot string, d *api.TreeDraft) {
	if old := load[api.TreeDraft](c.Tx, draftKey(slot)).GetContent(); old != 0 && old != d.GetContent() {
		c.punch(old, block.Extent{Length: block.MaxWritten})
	}
	if d == nil {
		c.delete(draftKey(slot))
		return
	}
	d.TouchedNs = c.now
	c.save(draftKey(slot), d)
}

func endOfDraft(d *api.TreeDraft, result *api.TreeResult) *api.TreeDraft {
	return &api.TreeDraft{Volume: d.GetVolume(), Sequence: d.GetSequence(), Ended: true, Result: result}
}

func (c *change) stepDraft(op *api.TreeDraftStep) error {
	d, err := c.Draft(c.op.GetVolume(), op.GetRef())
	switch kind := op.GetKind(); {
	case err != nil, d.GetEnded(), kind == api.TreeDraftStep_KIND_TOUCH:
	case kind == api.TreeDraftStep_KIND_DISCARD:
		d = endOfDraft(d, nil)
	case kind == api.TreeDraftStep_KIND_SPILL:
		d.Spilled = true
		c.punchAll(d.GetContent(), op.GetHoles())
	case d.GetSpilled():
		err = errDraftGone
	case kind == api.TreeDraftStep_KIND_SAVE:
		err = c.saveDraft(d, op)
	case kind != api.TreeDraftStep_KIND_RESUME:
		err = errs.Errorf(errs.Unsupported, "this master knows no such step of a draft")
	}
	if err == nil {
		c.putDraft(op.GetRef().GetSlot(), d)
	}
	return err
}

func (t *Tx) punchAll(content uint64, holes []*api.ByteRange) {
	for _, hole := range holes {
		t.punch(content, wire.ToExtent(hole))
	}
}

func (c *change) saveDraft(d *api.TreeDraft, op *api.TreeDraftStep) error {
	if op.GetSavepoint().GetNumber() <= d.GetSavepoint().GetNumber() { // it was repeated, or overtaken
		return nil
	}
	c.noteSynced(op.GetSynced())
	if err := c.checkQuorums(op.GetExtents()); err != nil {
		return err
	}
	if d.Savepoint = op.GetSavepoint(); d.GetContent() == 0 {
		d.Content = c.nextNumber()
	}
	c.punchAll(d.GetContent(), op.GetHoles())
	for _, e := range op.GetExtents() {
		span := wire.ToSpan(e)
		if !span.Valid() {
			return errs.Errorf(errs.Invalid, "the extent at %d is not valid", e.GetOffset())
		}
		c.punch(d.GetContent(), span.Extent)
		if err := c.insert(d.GetContent(), span); err != nil {
			return err
		}
	}
	return nil
}

// commitDraft is commit, and ends the draft that the operation refers to, if any.
func (c *change) commitDraft(op *api.TreeCommit) error {
	if op.GetRef() == nil {
		return c.answer(c.commit(op))
	}
	d, err := c.Draft(c.op.GetVolume(), op.GetRef())
	if err != nil {
		return err
	}
	c.savepoint = d.GetContent()
	if err := c.answer(c.commit(op)); err != nil || c.result.GetNeedsCopyUp() {
		return err
	}
	c.putDraft(op.GetRef().GetSlot(), endOfDraft(d, c.result))
	return nil
}

// insertSaved is insert for a block.SavedSpan. Its segments need not be held, since the savepoint keeps them.
func (c *change) insertSaved(content uint64, span block.Span) error {
	from := block.Extent{Offset: span.Skip, Length: span.Length}
	var parts []block.Span
	for part := range c.Spans(c.savepoint, from) {
		parts = append(parts, part.Cut(from))
	}
	if c.taken += len(parts); c.taken > maxSaved {
		return errs.Errorf(errs.Invalid, "the file would get more than %d extents at once", maxSaved).WithHint("sync it more often")
	} else if from.IsEmpty() || lengthOf(parts) != from.Length {
		return errDraftGone
	}
	for _, part := range parts {
		part.Offset += span.Offset - from.Offset
		c.putCounted(content, part, c.Segment(part.Segment))
	}
	return nil
}

// endDraftsIn discards the drafts whose savepoints have bytes in a segment that is lost.
func (t *Tx) endDraftsIn(lost func(*api.TreeSegment) bool) {
	for _, slot := range t.rests(key(drafts), unlimited) {
		d := need[api.TreeDraft](t, draftKey(slot))
		spans := slices.Collect(t.Spans(d.GetContent(), block.Extent{Length: block.MaxWritten}))
		if slices.ContainsFunc(spans, func(s block.Span) bool { return lost(t.Segment(s.Segment)) }) {
			(&change{Tx: t, now: d.GetTouchedNs()}).putDraft(slot, endOfDraft(d, nil))
		}
	}
}

func hasExpired(d *api.TreeDraft, nowNs int64) bool { return nowNs-d.GetTouchedNs() > int64(DraftTTL) }

// ExpiredSlots returns some of those that a purge would empty.
func (t *Tx) ExpiredSlots(nowNs int64) (slots []string) {
	for slot, value := range t.scan(key(drafts), "") {
		if hasExpired(decode[api.TreeDraft](t, value), nowNs) {
			if slots = append(slots, slot); len(slots) == purgeBudget {
				break
			}
		}
	}
	return slots
}

func (c *change) expireDrafts(slots []string) {
	for _, slot := range slots {
		if hasExpired(load[api.TreeDraft](c.Tx, draftKey(slot)), c.now) {
			c.putDraft(slot, nil)
		}
	}
}
