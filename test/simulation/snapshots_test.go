package simulation

import (
	"fmt"
	"time"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

// abandonAfter is the age at which a leader gives a job up.
const abandonAfter = 6 * time.Second

func stepOf(step *api.TreeSnapshotStep) *api.TreeOp {
	return &api.TreeOp{Volume: volume, Change: &api.TreeOp_Snapshot{Snapshot: step}}
}

// copy has the leader make a snapshot of a file, or a clone that others will write. It takes its
// time, so that the file is changed, compacted and removed meanwhile.
func (u user) copy() {
	m, raft, name := u.w.leader(), &u.w.raft, fmt.Sprint("snapshot", u.rand.Uint32())
	clone := u.rand.IntN(2) == 0
	if clone {
		name = fmt.Sprint("f", u.rand.IntN(4*u.w.Workers))
	}
	var id, attempt uint64
	var err error
	step := func(step *api.TreeSnapshotStep) uint64 {
		var result *api.TreeResult
		if step.Id, step.Attempt = id, attempt; err == nil && wait.For(m.life, upTo(u.rand, time.Second)) == nil {
			result, err = m.apply(m.life, stepOf(step))
		}
		return result.GetId()
	}
	id = step(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Submit{Submit: &api.TreeSnapshot{
		Target: []byte(name), At: &api.TreeName{Dir: raft.root, Name: []byte(name)}, Clone: clone, Method: api.SnapshotMethod_SNAPSHOT_METHOD_SHARE,
	}}})
	attempt = step(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Begin{Begin: true}})
	seen, nodes := &api.TreeSnapshotStep_Seen{}, &api.TreeNodes{}
	raft.with(func(t *tree.Tx) {
		if n := t.Lookup(raft.root, u.name); n.Exists() && attempt != 0 {
			for node := range t.Nodes(n) {
				nodes.Nodes = append(nodes.Nodes, node)
			}
			seen.Seen, raft.copies[id] = t.Counter(), raft.files[u.name]
		}
	})
	if seen.Seen == 0 {
		return
	}
	step(&api.TreeSnapshotStep{Step: seen})
	step(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Reserve{Reserve: 1}})
	if step(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Add{Add: nodes}}); errs.KindOf(err) == errs.Stale {
		u.w.fail("the bytes of %s were not kept for its snapshot: %v", u.name, err)
	}
	step(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Publish{Publish: &api.SnapshotTotals{}}})
}

// cleanUp returns the steps that end the jobs which nobody works on.
func cleanUp(t *tree.Tx) (ops []*api.TreeOp) {
	for j := range t.Jobs() {
		if j.Creating() && time.Since(time.Unix(0, j.GetTimeNs())) > abandonAfter {
			ops = append(ops, stepOf(&api.TreeSnapshotStep{Id: j.ID, Step: &api.TreeSnapshotStep_Fail{Fail: &api.TreeResult{Failure: []byte("abandoned")}}}))
		} else if !j.Creating() && !j.Ended() {
			ops = append(ops, stepOf(&api.TreeSnapshotStep{Id: j.ID, Step: &api.TreeSnapshotStep_Wipe{Wipe: true}}))
		}
	}
	return ops
}

func (r *raft) noteStep(t *tree.Tx, step *api.TreeSnapshotStep) {
	if name := string(t.Job(step.GetId()).GetTarget()); step.GetPublish() != nil {
		r.files[name] = r.copies[step.GetId()]
	} else if step.GetRemove() {
		delete(r.files, name)
	}
}
