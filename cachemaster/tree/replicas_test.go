package tree

import (
	"errors"
	"slices"
	"testing"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// newReplicated returns a fixture whose segment is on w1, w2 and w3.
func newReplicated(t *testing.T) *fixture {
	t.Helper()
	f := newFixture(t)
	f.quorum, f.secondaries = 2, []string{"w2", "w3"}
	f.nextSegment(f.segment)
	f.ok(f.stamped(opOf(&api.TreeSegments{Deleted: f.Tombstones(worker, unlimited)})))
	return f
}

func (f *fixture) syncedOn(workers ...string) func(*api.TreeCommit) {
	return func(c *api.TreeCommit) { c.Synced = f.synced(workers...) }
}

func (f *fixture) wantGood(id uint64, want ...string) {
	f.t.Helper()
	var got []string
	for _, r := range f.Segment(id).GetReplicas() {
		if Good(f.Segment(id), r) {
			got = append(got, r.GetWorker())
		}
	}
	f.require(slices.Equal(got, want), "the good replicas of %v are on %v, want %v", f.Segment(id), got, want)
}

func (f *fixture) wantTombstones(worker string, want ...uint64) {
	f.t.Helper()
	got := f.Tombstones(worker, unlimited)
	f.require(slices.Equal(got, want), "the tombstones of %s are %v, want %v", worker, got, want)
}

func TestCommitNeedsAQuorum(t *testing.T) {
	t.Parallel()
	f := newReplicated(t)
	f.refused(errs.Unknown, f.write("f", 0, "more than one record", f.syncedOn(worker, "a stranger")))
	f.ok(f.write("f", 0, "more than one record", f.syncedOn("w2", "w3")))
	f.wantGood(f.segment, "w2", "w3")

	short := f.write("g", 0, "its last byte is missing", f.syncedOn(worker, "w2"))
	short.GetCommit().GetSynced()[0].GetLengths()["w2"]--
	f.refused(errs.Unknown, short)

	late := f.synced("w2")
	f.ok(f.write("g", 0, "x", f.syncedOn(worker, "w2")))
	late[0].Closed = true
	f.ok(f.stamped(opOf(&api.TreeSegments{Synced: late})))
	f.ok(f.stamped(opOf(&api.TreeSegments{Synced: f.synced()})))
	f.wantGood(f.segment, worker, "w2")
	f.require(!f.Segment(f.segment).GetOpen(), "a late report has opened the segment again")

	other := f.synced("w3")
	f.startWorker()
	f.ok(f.stamped(opOf(&api.TreeSegments{Synced: other})))
	f.wantGood(other[0].GetSegment(), worker, "w2")
}

func TestDamagedReplicasMakeNoQuorum(t *testing.T) {
	t.Parallel()
	f := newReplicated(t)
	f.ok(opOf(&api.TreeReplicas{Segment: f.segment, Verified: &api.TreeReplica{Worker: "w2", Id: f.segment, Damaged: true}}))
	op := f.write("f", 0, "abc", f.syncedOn(worker, "w2"))
	f.refused(errs.Unknown, op)
	f.require(slices.Equal(f.apply(op).GetRewrite(), []uint64{f.segment}), "its repetition is answered with %v", f.apply(op))
	f.ok(f.write("f", 0, "abc"))
}

func TestReplicasAreReplacedBeforeTheyGo(t *testing.T) {
	t.Parallel()
	f := newReplicated(t)
	f.ok(f.write("f", 0, "abc"))
	id, length := f.segment, f.Segment(f.segment).GetLength()
	on := func(worker string) []*api.TreeReplica { return []*api.TreeReplica{{Worker: worker, Id: id}} }
	f.ok(f.stamped(opOf(&api.TreeSegments{Synced: []*api.TreeSynced{{Segment: id, Closed: true}}})))
	f.refused(errs.Invalid, opOf(&api.TreeReplicas{Segment: id, Drop: on("w3")})) // a commit may yet need it
	f.nextSegment(id)

	made := &api.TreeReplica{Worker: "w3", Id: f.ok(opOf(&api.TreeReplicas{Segment: id, Add: "w3"})).GetId(), Length: length}
	f.ok(opOf(&api.TreeReplicas{Segment: id, Verified: &api.TreeReplica{Worker: "w3", Id: id, Damaged: true}}))
	f.ok(opOf(&api.TreeReplicas{Segment: id, Verified: &api.TreeReplica{Worker: "w3", Id: id, Length: length - 1}}))
	f.wantGood(id, worker, "w2")
	f.refused(errs.Busy, opOf(&api.TreeReplicas{Segment: id, Drop: on("w3"), Keep: 3}))
	f.ok(opOf(&api.TreeReplicas{Segment: id, Verified: made, Drop: on("w3"), Keep: 3}))
	f.wantGood(id, worker, "w2", "w3")
	f.wantTombstones("w3", id)

	f.ok(opOf(&api.TreeReplicas{Segment: id, Drop: append(on(worker), made), Keep: 1}))
	f.refused(errs.NotFound, opOf(&api.TreeReplicas{Segment: id, Verified: made}))
	f.refused(errs.Busy, opOf(&api.TreeReplicas{Segment: id, Drop: on("w2")}))
	f.refused(errs.NotFound, opOf(&api.TreeReplicas{Segment: 999, Add: "w2"}))
}

func TestForgetKeepsTheLastGoodReplica(t *testing.T) {
	t.Parallel()
	f := newReplicated(t)
	f.ok(f.write("f", 0, "abc", f.syncedOn(worker, "w2")))
	must.OK(t, f.ForgetWorker(worker))
	f.wantGood(f.segment, "w2")
	f.require(f.Segment(f.segment).GetHolder() == 0, "the forgotten worker holds its segment")
	if err := f.ForgetWorker("w2"); !errors.Is(err, errs.Busy) {
		t.Fatalf("forgetting the worker with the last good replica: %v", err)
	}
	f.ok(opOf(&api.TreeUnlink{At: at(f.root, "f")}))
	f.purge(nil)
	must.OK(t, f.ForgetWorker("w2"))
	f.wantTombstones(worker)
	f.wantTombstones("w2")
	f.wantTombstones("w3", f.segment)
}

func TestBackupsRetainReplicas(t *testing.T) {
	t.Parallel()
	for name, backUp := range map[string]func(*fixture){
		"backup":  func(f *fixture) { f.ok(opOf(&api.TreeBackup{})) },
		"restore": func(f *fixture) { f.Leap(1 << 40) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newReplicated(t)
			f.ok(f.write("f", 0, "named by it"))
			old := f.segment
			backUp(f)
			f.require((f.Segment(old).GetHolder() == 0) == (name == "restore"), "the segment is %v", f.Segment(old))
			f.ok(endOf(f.session))
			f.startWorker()
			f.ok(f.write("f", 0, "made after it", replacing))
			later := f.segment
			f.nextSegment(later)
			f.ok(opOf(&api.TreeUnlink{At: at(f.root, "f")}))
			f.purge(nil)
			f.require(f.Restored() == (name == "restore"), "Restored is %v", f.Restored())
			taken := load[api.TreeBackup](f.Tx, backupKey).GetTimeNs()
			if f.Restored() {
				f.ok(opOf(&api.TreePurge{BackupsBeforeNs: f.now}))
				f.ok(opOf(&api.TreeBackup{}))
				taken = f.now
			}
			f.ok(opOf(&api.TreePurge{BackupsBeforeNs: taken}))
			f.wantTombstones("w2", later)
			f.require(f.RetainsFor(taken+1) && !f.Restored(), "nothing is retained")
			must.OK(t, f.ForgetWorker("w3"))
			f.ok(opOf(&api.TreePurge{BackupsBeforeNs: taken + 1}))
			f.wantTombstones("w2", old, later)
			f.wantTombstones("w3")
			f.require(f.count(retained) == 0, "replicas are still retained")
		})
	}
}

func TestMoveSparesWhatWasOverwritten(t *testing.T) {
	t.Parallel()
	f := newReplicated(t)
	f.ok(f.write("f", 0, "0123456789abcdefghij"))
	old := f.segment
	f.refused(errs.Invalid, f.stamped(opOf(f.compaction(old))))
	f.nextSegment(old)
	moves := f.compaction(old)
	n := inodeOf(f.ok(f.write("f", 9, "XYZ")))
	f.ok(f.stamped(opOf(moves)))
	got, err := f.read(n)
	f.require(got == "012345678XYZcdefghij" && err == nil, "the version reads %q, %v", got, err)
	f.wantTombstones("w2", old)
	f.checkInvariants()
}

func TestSegmentWithoutReplicas(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.quorum = 0
	f.nextSegment(f.segment)
	f.ok(f.write("f", 0, "from the log, with no word of replicas", f.syncedOn()))
	f.wantGood(f.segment, worker)
	f.save(key(segments, f.segment), &api.TreeSegment{Volume: volume, Workers: []string{worker}, Live: f.Segment(f.segment).GetLive()})
	f.wantGood(f.segment, worker)
	f.require(f.Segment(f.segment).GetLength() == int64(len(f.disk[f.segment])), "the segment is %v", f.Segment(f.segment))
}
