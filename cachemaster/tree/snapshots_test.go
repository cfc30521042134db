package tree

import (
	"fmt"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// copyJob does what the leader does for a snapshot or clone in the root, one step at a time.
type copyJob struct {
	f           *fixture
	id, attempt uint64
	name        string
	steps       []func()
}

func (j *copyJob) op(step *api.TreeSnapshotStep) *api.TreeOp {
	step.Id, step.Attempt = j.id, j.attempt
	return opOf(step)
}

func (f *fixture) submit(name string, clone bool, method api.SnapshotMethod) *copyJob {
	f.t.Helper()
	spec := &api.TreeSnapshot{Target: []byte(name), At: at(f.root, name), Clone: clone, Method: method, SourceMount: 7}
	return &copyJob{f: f, name: name, id: f.ok(opOf(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Submit{Submit: spec}})).GetId()}
}

func (j *copyJob) begin() {
	j.attempt = j.f.ok(j.op(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Begin{Begin: true}})).GetId()
}

func (j *copyJob) then(step *api.TreeSnapshotStep) {
	j.steps = append(j.steps, func() { j.f.ok(j.op(step)) })
}

// see takes the instant, and plans the steps that follow.
func (j *copyJob) see(top Inode, batch int) {
	j.then(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Seen{Seen: j.f.Counter()}})
	var nodes []*api.TreeNode
	for node := range j.f.Nodes(top) {
		nodes = append(nodes, node)
	}
	j.add(nodes, batch)
}

func (j *copyJob) add(nodes []*api.TreeNode, batch int) {
	j.then(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Reserve{Reserve: uint64(len(nodes))}})
	for some := range slices.Chunk(nodes, batch) {
		j.then(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Add{Add: &api.TreeNodes{Nodes: some}}})
	}
	j.then(publishing())
}

func publishing() *api.TreeSnapshotStep {
	return &api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Publish{Publish: &api.SnapshotTotals{}}}
}

// advance reports whether there is a further step.
func (j *copyJob) advance() bool {
	step := j.steps[0]
	j.steps = j.steps[1:]
	step()
	return len(j.steps) > 0
}

func (j *copyJob) finish() Inode {
	for len(j.steps) > 0 {
		j.advance()
	}
	return j.f.Lookup(j.f.root, j.name)
}

func (j *copyJob) wipe() {
	for more := true; more; {
		more = j.f.ok(j.op(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Wipe{Wipe: true}})).GetId() != 0
	}
}

func (j *copyJob) cancel() {
	j.f.ok(j.op(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Fail{Fail: failed(errs.Canceled)}}))
	j.wipe()
}

func (f *fixture) copy(top uint64, name string, clone bool) Inode {
	j := f.submit(name, clone, api.SnapshotMethod_SNAPSHOT_METHOD_SHARE)
	j.begin()
	j.see(f.needInode(top), 100)
	return j.finish()
}

func (f *fixture) removeSnapshot(root Inode) {
	j := &copyJob{f: f, id: root.GetSnapshot()}
	f.ok(j.op(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Remove{Remove: true}}))
	j.wipe()
}

// advanceCopy begins a snapshot or clone, or takes one a step further. The local twin is copied at the
// instant, and gets its name with the last step.
func (m *model) advanceCopy() {
	if len(m.copies) == 0 || len(m.copies) < 3 && m.rng.IntN(20) == 0 {
		m.copied++
		m.copies = append(m.copies, m.submit(fmt.Sprint("copy", m.copied), m.rng.IntN(2) == 0, api.SnapshotMethod_SNAPSHOT_METHOD_SHARE))
		m.planCopy(m.copies[len(m.copies)-1])
	}
	j, over := pick(m, m.copies...), true
	switch m.rng.IntN(40) {
	case 0:
		j.cancel()
	case 1: // a new leader
		j.wipe()
		m.refused(errs.Canceled, j.op(publishing()))
		m.planCopy(j)
		over = false
	default:
		if over = !j.advance(); over {
			must.OK(m.t, os.Rename(m.dir+"-"+j.name, path.Join(m.dir, j.name)))
		}
	}
	m.copies = slices.DeleteFunc(m.copies, func(other *copyJob) bool { return over && other == j })
}

func (m *model) planCopy(j *copyJob) {
	j.steps = []func(){j.begin, func() {
		all := m.all()
		top, twin := pick(m, all...), m.dir+"-"+j.name
		for len(all) > 40 && len(m.nodes(top)) > 1 {
			top = pick(m, all...)
		}
		must.OK(m.t, os.RemoveAll(twin))
		must.OK(m.t, exec.CommandContext(m.t.Context(), "cp", "-a", top.path, twin).Run())
		for _, n := range m.nodes(top) {
			if n.GetReadOnly() && !top.GetReadOnly() {
				must.OK(m.t, os.RemoveAll(twin+strings.TrimPrefix(n.path, top.path)))
			}
		}
		j.see(m.needInode(top.ID), 1+m.rng.IntN(8))
	}}
}

// touchSnapshot tries to change a snapshot, or removes it.
func (m *model) touchSnapshot() {
	all := slices.DeleteFunc(m.all(), func(n node) bool { return !n.GetReadOnly() })
	if len(all) == 0 {
		return
	}
	n := pick(m, all...)
	if n.GetParent() == m.root && m.rng.IntN(4) == 0 {
		m.removeSnapshot(n.Inode)
		must.OK(m.t, os.RemoveAll(n.path))
		return
	}
	name, outside := at(n.GetParent(), string(n.GetName())), at(m.root, "outside")
	changes := []*api.TreeOp{
		opOf(&api.TreeUnlink{At: name, Dir: n.IsDir()}), opOf(&api.TreeRename{From: name, To: outside}),
		opOf(&api.TreeSetAttr{Inode: n.ID, Attr: &api.AttrChange{Mode: new(uint32(0))}}),
	}
	file := m.some(syscall.S_IFREG)
	from := at(file.GetParent(), string(file.GetName()))
	if file.ID != m.root {
		changes = append(changes, opOf(&api.TreeRename{From: from, To: name}), opOf(&api.TreeRename{From: from, To: name, Exchange: true}))
	}
	if inside := at(n.ID, "new"); n.IsDir() {
		changes = append(changes, opOf(&api.TreeMake{At: inside, Type: syscall.S_IFDIR}), opOf(&api.TreeCommit{At: inside}), opOf(&api.TreeLink{Inode: file.ID, At: inside}))
	} else if n.Type() == syscall.S_IFREG {
		changes = append(changes, opOf(&api.TreeCommit{Inode: n.ID, Cut: new(int64(0))}), opOf(&api.TreeCommit{At: name, Size: 1 << 20}))
		m.refused(errs.CrossStore, opOf(&api.TreeLink{Inode: n.ID, At: outside}))
	}
	m.refused(errs.ReadOnly, m.stamped(pick(m, changes...)))
}

func (m *model) removeCopies() {
	for _, j := range m.copies {
		j.cancel()
	}
	for _, s := range slices.Collect(m.Snapshots(0)) {
		m.removeSnapshot(m.needInode(s.GetRoot()))
	}
}

func (f *fixture) wantUsed(bytes int64) {
	f.t.Helper()
	f.checkInvariants()
	f.require(f.Volume(volume).GetBytes() == bytes, "the volume counts %d bytes, want %d", f.Volume(volume).GetBytes(), bytes)
}

func TestLastUserFreesSharedBytes(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	file := f.ok(f.write("f", 0, "0123456789")).GetId()
	first := f.segment
	f.nextSegment(first)
	snapshot, clone := f.copy(file, "snapshot", false), f.copy(file, "clone", true)
	f.wantUsed(10)
	f.ok(f.write("clone", 0, "!", appending))
	f.wantUsed(11)
	f.ok(opOf(&api.TreeUnlink{At: at(f.root, "f")}))
	f.ok(opOf(&api.TreeUnlink{At: at(f.root, "clone")}))
	f.purge(nil)
	data, err := f.read(snapshot)
	f.require(data == "0123456789" && snapshot.Tag() == clone.Tag(), "the snapshot has %q, %v", data, err)
	f.wantUsed(10)
	f.removeSnapshot(snapshot)
	f.purge(nil)
	f.wantUsed(0)
	f.require(f.Segment(first) == nil, "the segment outlasts its last user")
}

// A log that has a snapshot of each length counts once, and is compacted once.
func TestBytesOfAFamilyCountOnce(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	var kept []Inode
	for i := range 10 {
		op := f.write("log", 0, "12345678", appending)
		op.QuotaBytes = 80
		kept = append(kept, f.copy(f.ok(op).GetId(), fmt.Sprint(i), false))
	}
	f.wantUsed(80)
	old := f.segment
	f.nextSegment(old)
	f.ok(f.stamped(opOf(f.compaction(old))))
	f.wantUsed(80)
	f.require(f.Segment(old) == nil && f.Segment(f.segment).GetLive() == 80 && len(f.disk[f.segment]) == len(f.disk[old]), "it is in %v", f.Segment(f.segment))
	f.ok(f.stamped(opOf(&api.TreeCommit{At: at(f.root, "log"), Cut: new(int64(4))})))
	for i, n := range slices.Backward(kept) {
		data, err := f.read(n)
		f.require(data == strings.Repeat("12345678", i+1), "snapshot %d has %q, %v", i, data, err)
		f.removeSnapshot(n)
		f.purge(nil)
		f.wantUsed(max(8*int64(i), 4))
	}
}

// A clone's writer may read the content that it was made with, so that must not get later bytes.
func TestContentThatWasSharedNeverChanges(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	file := inodeOf(f.ok(f.write("f", 0, "public")))
	f.copy(file.ID, "clone", true)
	f.ok(f.write("clone", 0, "other", replacing))
	f.purge(nil)
	f.require(inodeOf(f.ok(f.write("f", 0, "secret", appending))).GetContent() != file.GetContent(), "it was changed in place")
}

func TestLargeTreeIsWipedInSteps(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	top := f.mkdir(f.root, "top")
	for i, dir := 0, top; i < 2*wipeBudget+3; i++ {
		if made := f.mkdir(dir, fmt.Sprint(i)); i%(wipeBudget-1) == 0 {
			dir = made
		}
	}
	before := f.Volume(volume).GetInodes()
	root := f.copy(top, "snapshot", false)
	j := &copyJob{f: f, id: root.GetSnapshot()}
	f.ok(j.op(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Remove{Remove: true}}))
	steps := 1
	for ; f.ok(j.op(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Wipe{Wipe: true}})).GetId() != 0; steps++ {
		f.checkInvariants()
	}
	f.require(steps == 3 && f.Volume(volume).GetInodes() == before && f.Job(j.id).Ended(), "%d steps leave %v", steps, f.Volume(volume))
}

func TestOnlyItsJobChangesAHiddenClone(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	dir := f.mkdir(f.root, "dir")
	f.mkdir(dir, "sub")
	j := f.submit("clone", true, api.SnapshotMethod_SNAPSHOT_METHOD_SHARE)
	j.begin()
	for j.see(f.needInode(dir), 1); len(j.steps) > 1; {
		j.advance()
	}
	sub := f.Lookup(f.Job(j.id).GetRoot(), "sub")
	f.require(slices.Equal(slices.Collect(f.Paths(sub)), []string{"clone/sub"}), "it is authorized by another path")
	move := &api.TreeRename{From: at(f.root, "dir"), To: at(sub.ID, "dir")}
	f.refused(errs.ReadOnly, opOf(move))
	f.mkdir(f.root, "clone")
	f.refused(errs.Exists, j.op(publishing()))
	f.ok(opOf(&api.TreeUnlink{At: at(f.root, "clone"), Dir: true}))
	j.finish()
	f.ok(opOf(move))
	f.checkInvariants()
}

func TestSnapshotsCountTowardsTheQuotaOfInodes(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	j := f.submit("snapshot", false, api.SnapshotMethod_SNAPSHOT_METHOD_SHARE)
	j.begin()
	f.ok(j.op(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Reserve{Reserve: 1}}))
	add := j.op(&api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Add{Add: &api.TreeNodes{Nodes: []*api.TreeNode{{Inode: &api.TreeInode{Mode: syscall.S_IFDIR}}}}}})
	add.QuotaInodes = 1
	f.refused(errs.NoSpace, add)
	j.cancel()
	f.require(f.Volume(volume).GetFrozen() == 0 && f.LastPurgeable() > f.Counter(), "a job that has failed keeps contents frozen")
}

func TestOriginsKeepTheirUnderStoreBound(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	bound := func(want bool) {
		t.Helper()
		f.purge(nil)
		f.checkInvariants()
		f.require((f.CheckNoOrigin(7) != nil) == want && f.CheckNoOrigin(8) == nil, "needed: %v, want %v", f.CheckNoOrigin(7), want)
	}
	j := f.submit("version", false, api.SnapshotMethod_SNAPSHOT_METHOD_VERSIONS)
	bound(true)
	j.begin()
	j.add([]*api.TreeNode{{Inode: &api.TreeInode{Mode: syscall.S_IFREG}, Origin: &api.StoredObject{Mount: 7, Tag: []byte("etag"), Size: 3}}}, 1)
	version := j.finish()
	clone := f.copy(version.ID, "clone", true)
	f.removeSnapshot(version)
	bound(true)
	f.wantUsed(0)

	f.require(f.ok(f.write("clone", 0, "!", appending)).GetNeedsCopyUp(), "an append has dropped the object's bytes")
	f.ok(f.write("clone", 0, "abc", func(c *api.TreeCommit) { c.CopyUp, c.BaseTag = true, []byte(clone.Tag()) }))
	bound(false)
	data, err := f.read(inodeOf(f.ok(f.write("clone", 0, "!", appending))))
	f.require(data == "abc!", "the clone has %q, %v", data, err)
	f.wantUsed(4)
}
