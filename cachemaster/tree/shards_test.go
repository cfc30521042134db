package tree

import (
	"errors"
	"slices"
	"testing"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/must"
)

func shardWorkers() []string { return []string{worker, "w2", "w3", "w4", "w5", "w6"} }

func (f *fixture) beginEncoding(id uint64, workers ...string) (attempt uint64) {
	f.t.Helper()
	return f.ok(opOf(&api.TreeEncode{Segment: id, Workers: workers})).GetId()
}

func (f *fixture) switchOf(id, attempt uint64) *api.TreeOp {
	return opOf(&api.TreeEncode{Segment: id, Attempt: attempt, Encoding: &api.SegmentEncoding{Length: int64(len(f.disk[id])), Checksums: make([]uint32, block.Shards)}})
}

// newSealed returns a fixture with the file f, in a sealed segment on w1, w2 and w3.
func newSealed(t *testing.T) (_ *fixture, segment uint64) {
	t.Helper()
	f := newReplicated(t)
	f.ok(f.write("f", 0, "more than one record"))
	segment = f.segment
	f.nextSegment(segment)
	return f, segment
}

func TestOneAttemptReplacesAllElse(t *testing.T) {
	t.Parallel()
	f, id := newSealed(t)
	f.refused(errs.Invalid, opOf(&api.TreeEncode{Segment: f.segment, Workers: shardWorkers()}))
	f.refused(errs.Invalid, opOf(&api.TreeEncode{Segment: id, Workers: shardWorkers()[1:]}))
	f.refused(errs.Invalid, opOf(&api.TreeEncode{Segment: id, Workers: append(shardWorkers()[1:], "w2")}))
	f.refused(errs.Stale, opOf(&api.TreeReplicas{Segment: id, Add: "w4", Shard: 1}))
	first, second := f.beginEncoding(id, shardWorkers()...), f.beginEncoding(id, shardWorkers()...)
	f.wantGood(id, worker, "w2", "w3")

	f.ok(opOf(&api.TreeReplicas{Segment: id, Drop: []*api.TreeReplica{{Worker: "w6", Id: first + 5}}}))
	f.refused(errs.Stale, f.switchOf(id, first))
	f.refused(errs.Stale, f.switchOf(id, first+1))
	short := f.switchOf(id, second)
	short.GetEncode().GetEncoding().Length--
	f.refused(errs.Invalid, short)

	f.ok(f.switchOf(id, second))
	f.wantGood(id, shardWorkers()...)
	f.wantTombstones("w2", id, first+1)
	f.wantTombstones("w4", first+3)
	f.refused(errs.Invalid, f.switchOf(id, second))
	f.refused(errs.Stale, opOf(&api.TreeReplicas{Segment: id, Add: "w7"}))

	f.ok(opOf(&api.TreeBackup{}))
	f.ok(opOf(&api.TreeUnlink{At: at(f.root, "f")}))
	f.purge(nil)
	f.wantTombstones("w4", first+3)
	f.ok(opOf(&api.TreePurge{BackupsBeforeNs: f.now}))
	f.wantTombstones("w4", first+3, second+3)
}

func TestNoOperationTakesAShardThatIsNeeded(t *testing.T) {
	t.Parallel()
	f, id := newSealed(t)
	attempt := f.beginEncoding(id, shardWorkers()...)
	f.ok(f.switchOf(id, attempt))
	drop := opOf(&api.TreeReplicas{Segment: id, Drop: []*api.TreeReplica{{Worker: "w6", Id: attempt + 5}}})
	copyTo := func(worker string, shard uint32) {
		made := f.ok(opOf(&api.TreeReplicas{Segment: id, Add: worker, Shard: shard})).GetId()
		f.refused(errs.Busy, drop)
		f.ok(opOf(&api.TreeReplicas{Segment: id, Verified: &api.TreeReplica{Worker: worker, Id: made, Length: f.Segment(id).GetReplicas()[0].GetLength()}}))
	}
	copyTo("w7", 5)
	copyTo("w8", 6)
	f.ok(drop)

	must.OK(t, errors.Join(f.ForgetWorker("w2"), f.ForgetWorker("w3")))
	f.require(errors.Is(f.ForgetWorker("w4"), errs.Busy), "the fourth shard is forgotten, since the fifth is there twice")
	must.OK(t, f.ForgetWorker("w5"))
	f.wantGood(id, worker, "w4", "w7", "w8")
}

func TestCompactionKeepsTheAgeOfBytes(t *testing.T) {
	t.Parallel()
	f, id := newSealed(t)
	written := f.Segment(id).GetChangedNs()
	f.ok(f.write("f", 0, "x"))
	overwritten := f.now
	f.require(written > 0 && f.Segment(id).GetChangedNs() == overwritten, "it was written at %d, and is %v", written, f.Segment(id))
	f.nextSegment(f.segment)
	f.ok(opOf(&api.TreeEncode{Ask: []uint64{id, 1 << 40}}))
	f.ok(f.stamped(opOf(f.compaction(id))))
	s := f.Segment(f.segment)
	f.require(s.GetChangedNs() == overwritten && s.GetAsked() && s.GetCompacted(), "the bytes of %d have moved into %v", overwritten, s)
}

// encode takes the next step towards shards for some sealed segment. Attempts overlap, and files change meanwhile.
func (m *model) encode() {
	for id, s := range m.Segments(0) {
		if s.GetHolder() != 0 || Encoded(s) || IsInline(s) || m.rng.IntN(2) == 0 {
			continue
		}
		begun := slices.DeleteFunc(s.GetReplicas(), func(r *api.TreeReplica) bool { return r.GetShard() != 1 })
		if len(begun) == 0 || m.rng.IntN(3) == 0 {
			attempt := m.beginEncoding(id, slices.Repeat(shardWorkers(), 2)[m.rng.IntN(block.Shards):][:block.Shards]...)
			for i := range uint64(block.Shards) {
				m.shards = append(m.shards, attempt+i)
			}
			return
		}
		m.ok(m.switchOf(id, pick(m, begun...).GetId()))
		m.require(len(m.Segment(id).GetReplicas()) == block.Shards && countGood(m.Segment(id)) == block.Shards, "segment %d is %v", id, m.Segment(id))
		return
	}
}

// forgetShards wants a tombstone for each shard that was begun, and drops those of the other workers.
func (m *model) forgetShards() {
	var dead []uint64
	for _, w := range shardWorkers() {
		if dead = append(dead, m.Tombstones(w, unlimited)...); w != worker {
			must.OK(m.t, m.ForgetWorker(w))
		}
	}
	for _, id := range m.shards {
		m.require(slices.Contains(dead, id), "shard %d has no tombstone", id)
	}
}
