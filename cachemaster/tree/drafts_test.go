package tree

import (
	"testing"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
)

const testSlot = "0123456789abcdef"

func refTo(sequence, attempt uint64) *api.DraftRef {
	return &api.DraftRef{Slot: testSlot, Sequence: sequence, Attempt: attempt}
}

func (f *fixture) draftStep(kind api.TreeDraftStep_Kind, ref *api.DraftRef) *api.TreeOp {
	return f.stamped(opOf(&api.TreeDraftStep{Kind: kind, Ref: ref}))
}

func (f *fixture) saving(ref *api.DraftRef, number uint64, offset int64, data string, holes ...*api.ByteRange) *api.TreeOp {
	step := &api.TreeDraftStep{Kind: api.TreeDraftStep_KIND_SAVE, Ref: ref, Savepoint: &api.Savepoint{Number: number}, Holes: holes}
	step.Extents = []*api.TreeExtent{f.extent(offset, data)}
	step.Synced = f.synced(worker)
	return f.stamped(opOf(step))
}

// afterSaved has a commit begin with so many bytes of its savepoint.
func afterSaved(ref *api.DraftRef, length int64) func(*api.TreeCommit) {
	return func(c *api.TreeCommit) {
		c.Ref, c.Extents = ref, append([]*api.TreeExtent{wire.FromSpan(block.SavedSpan(block.Extent{Length: length}))}, c.GetExtents()...)
	}
}

func TestADraftOutlivesItsSessionAndIsCommittedOnce(t *testing.T) {
	f := newFixture(t)
	f.ok(f.write("log", 0, "old "))
	f.ok(f.saving(refTo(1, 0), 1, 0, "savage"))
	f.ok(f.saving(refTo(1, 0), 3, 3, "ed", &api.ByteRange{Offset: 3, Length: 100}))
	f.ok(f.saving(refTo(1, 0), 2, 0, "late"))
	f.ok(endOf(f.session))
	f.checkInvariants()

	f.startWorker()
	f.ok(f.draftStep(api.TreeDraftStep_KIND_RESUME, refTo(1, 1)))
	f.refused(errs.Unknown, f.saving(refTo(1, 0), 4, 0, "fenced"))
	f.refused(errs.Unknown, f.write("log", 5, "fenced", afterSaved(refTo(1, 0), 5)))
	f.refused(errs.Unknown, f.write("log", 6, "after a hole", afterSaved(refTo(1, 1), 6)))
	first := inodeOf(f.ok(f.write("log", 5, "!", appending, afterSaved(refTo(1, 1), 5))))
	f.ok(f.write("log", 0, " theirs", appending))
	f.ok(endOf(f.session))

	f.startWorker()
	f.ok(f.draftStep(api.TreeDraftStep_KIND_RESUME, refTo(1, 2)))
	again := inodeOf(f.ok(f.write("log", 5, "!", appending, afterSaved(refTo(1, 2), 5))))
	f.require(again.Tag() == first.Tag(), "the repeated commit has made %v", again)
	f.wantData(f.Lookup(f.root, "log"), "old saved! theirs")
	f.checkInvariants()
}

func TestEndedDraftsFreeTheirSavepoints(t *testing.T) {
	for name, end := range map[string]func(*fixture){
		"discarded": func(f *fixture) { f.ok(f.draftStep(api.TreeDraftStep_KIND_DISCARD, refTo(1, 0))) },
		"displaced": func(f *fixture) { f.ok(f.draftStep(api.TreeDraftStep_KIND_RESUME, refTo(2, 1))) },
		"spilled": func(f *fixture) {
			op := f.draftStep(api.TreeDraftStep_KIND_SPILL, refTo(1, 0))
			op.GetDraftStep().Holes = []*api.ByteRange{{Length: 5}}
			f.ok(op)
		},
		"expired": func(f *fixture) {
			f.now += int64(DraftTTL)
			f.ok(opOf(&api.TreePurge{Slots: f.ExpiredSlots(f.now)}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			segment := f.segment
			f.ok(f.saving(refTo(1, 0), 1, 0, "saved"))
			f.nextSegment(segment)
			f.now += int64(DraftTTL)
			f.ok(f.draftStep(api.TreeDraftStep_KIND_TOUCH, refTo(1, 0)))
			f.ok(opOf(&api.TreePurge{Slots: []string{testSlot}}))
			f.require(f.Segment(segment) != nil, "a draft that is in use has lost its segment")
			end(f)
			f.require(f.Segment(segment) == nil, "the segment stays")
			f.refused(errs.Unknown, f.draftStep(api.TreeDraftStep_KIND_RESUME, &api.DraftRef{Slot: testSlot, Sequence: 1, Attempt: 1, Saved: 1}))
			f.checkInvariants()
		})
	}
}

func TestCompactionDoesNotUndoACommitOfSavedBytes(t *testing.T) {
	f := newFixture(t)
	sealed := f.segment
	f.ok(f.write("f", 0, "old"))
	f.ok(f.saving(refTo(1, 0), 1, 0, "new"))
	f.nextSegment(sealed)
	moves := f.compaction(sealed)
	n := inodeOf(f.ok(f.write("f", 3, "!", afterSaved(refTo(1, 0), 3))))
	f.ok(f.stamped(opOf(moves)))
	f.wantData(n, "new!")
	f.checkInvariants()
}
