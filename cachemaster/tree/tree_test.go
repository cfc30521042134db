package tree

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/must"
)

func (f *fixture) wantData(n Inode, want string) {
	f.t.Helper()
	got, err := f.read(n)
	f.require(err == nil && got == want, "version %s: %q, %v, want %q", n.Tag(), got, err, want)
}

func (f *fixture) wantStale(n Inode) {
	f.t.Helper()
	got, err := f.read(n)
	f.require(errors.Is(err, errs.Stale), "version %s: %q, %v, want it stale", n.Tag(), got, err)
}

func (f *fixture) unlinkOf(name string) *api.TreeOp {
	return opOf(&api.TreeUnlink{At: at(f.root, name)})
}

func TestStampsApplyAtMostOnce(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	first, second, missing := f.write("f", 0, "a", appending), f.write("f", 0, "b", appending), f.stamped(f.unlinkOf("g"))
	second.Stamp.Floor, missing.Stamp.Floor = first.GetStamp().GetFloor(), first.GetStamp().GetFloor()
	want := f.ok(second)
	f.ok(first)
	f.refused(errs.NotFound, missing)
	f.ok(opOf(&api.TreeMake{At: at(f.root, "g"), Type: syscall.S_IFREG}))
	f.store()
	f.require(proto.Equal(f.ok(second), want), "the repeated commit has another result")
	f.refused(errs.NotFound, missing)

	ahead := f.write("f", 0, "x")
	ahead.Stamp.Number += maxOutstanding + 1
	f.refused(errs.Busy, ahead)
	last := f.ok(f.write("f", 0, "c", appending))
	f.refused(errs.Busy, first) // below the floor now
	f.wantData(inodeOf(last), "bac")
	f.require(f.count(outcomes) == 1, "%d outcomes are kept", f.count(outcomes))
}

func TestEndedSessionChangesNothing(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	done, late := f.write("f", 0, "a"), f.write("g", 0, "b")
	f.ok(done)
	f.ok(f.stamped(endOf(f.session)))
	for _, op := range []*api.TreeOp{done, late} {
		f.require(f.apply(op).GetExpired(), "%v was not refused as expired", op)
	}
	f.require(!f.Lookup(f.root, "g").Exists() && len(f.Sessions()) == 0, "the late commit or the session is there")
	f.checkInvariants()
}

func TestExpiredSessionKeepsItsOutcomes(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.ok(f.write("f", 0, "a"))
	f.session = f.ok(&api.TreeOp{Change: &api.TreeOp_OpenSession{OpenSession: &api.TreeSession{}}}).GetId()
	made, late := f.stamped(f.unlinkOf("f")), f.stamped(opOf(&api.TreeMake{At: at(f.root, "g"), Type: syscall.S_IFREG}))
	want := f.ok(made)
	f.ok(&api.TreeOp{Change: &api.TreeOp_ExpireSession{ExpireSession: f.session}})
	f.ok(endOf(f.session))
	f.require(proto.Equal(f.ok(made), want), "the repeated change has another result")
	f.require(f.apply(late).GetNeverMade() && !f.Lookup(f.root, "g").Exists(), "the late change is made, or uncertain")
	f.require(len(f.OldSessions(f.now)) == 0, "it is forgotten at once")
	f.ok(opOf(&api.TreePurge{Sessions: f.OldSessions(f.now + int64(DraftTTL))}))
	f.require(proto.Equal(f.apply(made), &api.TreeResult{Expired: true}), "a forgotten change is not uncertain")
	f.checkInvariants()
}

func TestCommitNeedsAHeldSegment(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.ok(f.write("f", 0, "abc"))
	foreign := f.segment
	f.startWorker()
	sealed := f.segment
	f.ok(f.write("f", 3, "d"))
	f.AddVolume(volume+1, 0, 0, 0)
	allocate := opOf(&api.TreeSegments{Allocate: 1, Quorum: 1, Seal: []uint64{sealed, foreign, 999}})
	allocate.Volume++
	otherVolume := f.ok(f.stamped(allocate)).GetId()
	for _, f.segment = range []uint64{foreign, sealed, otherVolume, 999} {
		f.refused(errs.Unknown, f.write("f", 1, "xyz"))
		f.refused(errs.Unknown, f.write("new", 0, "xyz"))
	}
	f.require(f.Segment(foreign).GetHolder() != 0, "a session has sealed the segment of another")

	f.session = f.ok(opOf(&api.TreeSession{Owner: "a client"})).GetId()
	f.refused(errs.Invalid, f.stamped(opOf(&api.TreeSegments{Allocate: 1})))
}

func TestIdempotencyKeys(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	op := opOf(&api.TreeMake{At: at(f.root, "d"), Type: syscall.S_IFDIR})
	op.Request = []byte("key")
	want, start := f.ok(op), f.now
	for _, periods := range []int64{0, -1, 1} {
		f.now = start + periods*int64(requestPeriod)
		f.purge(nil)
		f.require(proto.Equal(f.ok(op), want) && !f.HasOldRequests(f.now), "the key is forgotten after %d periods", periods)
	}
	f.now += int64(requestPeriod)
	f.require(f.HasOldRequests(f.now), "the key is not old")
	f.purge(nil)
	f.require(f.count(requests) == 0, "the key was not purged")
	f.refused(errs.Exists, op)
}

func TestQuotas(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	within := func(bytes int64, op *api.TreeOp) *api.TreeOp {
		op.QuotaBytes, op.QuotaInodes = bytes, 3
		return op
	}
	a := f.ok(within(6, f.write("a", 1000, "1234"))).GetId() // holes are free
	f.refused(errs.NoSpace, within(6, f.write("b", 0, "123")))
	f.ok(within(6, f.write("b", 0, "12")))
	f.refused(errs.NoSpace, within(6, opOf(&api.TreeMake{At: at(f.root, "c"), Type: syscall.S_IFDIR})))
	f.ok(within(6, opOf(&api.TreeLink{Inode: a, At: at(f.root, "c")})))
	// Above a lowered quota, what does not grow goes on.
	f.ok(within(1, f.write("b", 0, "xy", replacing)))
	f.ok(within(1, f.unlinkOf("a")))
	f.ok(within(1, f.unlinkOf("c")))
	f.ok(within(6, f.write("b", 2, "1234")))
	removed := func(c *api.TreeCommit) { c.Inode = a }
	f.ok(within(6, f.write("", 1000, "abcd", removed)))
	f.refused(errs.NoSpace, within(6, f.write("", 0, "e", removed)))
	f.checkInvariants()
}

func TestVersionsStayReadable(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	first := inodeOf(f.ok(f.write("f", 0, "12345678")))
	appended := f.ok(f.write("f", 0, "9", appending))
	f.require(appended.GetPrior() == first.GetVersion() && f.count(extents) == 1, "%v with %d extents", appended, f.count(extents))
	f.wantData(first, "12345678")
	overwritten := inodeOf(f.ok(f.write("f", 1, "x")))
	f.wantStale(first)
	f.wantStale(inodeOf(appended))
	replaced := inodeOf(f.ok(f.write("f", 0, "new", replacing)))
	f.ok(f.unlinkOf("f"))
	f.wantData(overwritten, "1x3456789")
	f.purge(func(id uint64) bool { return id == replaced.ID })
	f.wantStale(overwritten)
	f.wantData(replaced, "new")
	_, err := f.Content(volume+1, replaced.Tag())
	f.require(errors.Is(err, errs.Stale), "through another volume: %v", err)
	paths := slices.Collect(f.Paths(f.needInode(replaced.ID)))
	f.require(slices.Equal(paths, []string{"f"}), "the removed file has the paths %q", paths)
	f.purge(nil)
	f.wantStale(replaced)
	f.refused(errs.Stale, f.write("", 0, "x", func(c *api.TreeCommit) { c.Inode = replaced.ID }))
}

func TestConditionalAndRepeatedChanges(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	on := func(tag string) func(*api.TreeCommit) {
		return func(c *api.TreeCommit) { c.Conditional, c.BaseTag = true, []byte(tag) }
	}
	old := inodeOf(f.ok(f.write("f", 0, "a", on("")))).Tag()
	f.refused(errs.Stale, f.write("f", 0, "b", on("")))
	f.refused(errs.Stale, f.write("g", 0, "b", on(old)))
	repeated := func(c *api.TreeCommit) { c.Repeated, c.Draft, c.BaseTag = true, 7, []byte(old) }
	f.ok(f.write("f", 0, "b", appending, repeated))
	f.wantData(inodeOf(f.ok(f.write("f", 0, "b", appending, repeated))), "ab")
	f.refused(errs.Stale, f.write("f", 0, "c", on(old)))
	tag := inodeOf(f.ok(f.write("f", 0, "c"))).Tag()
	f.refused(errs.Unknown, f.write("f", 0, "b", appending, repeated))
	f.refused(errs.Stale, opOf(&api.TreeUnlink{At: at(f.root, "f"), IfTag: []byte(old)}))
	f.refused(errs.Stale, opOf(&api.TreeRename{From: at(f.root, "f"), To: at(f.root, "g"), IfTag: []byte(old)}))
	f.ok(opOf(&api.TreeUnlink{At: at(f.root, "f"), IfTag: []byte(tag)}))
	f.refused(errs.Stale, f.write("f", 0, "b", appending, repeated))
}

func TestPurgeGoesOnWhereItsBudgetEnded(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	n := inodeOf(f.ok(f.write("f", 0, "x", func(c *api.TreeCommit) {
		for i := range int64(purgeBudget) {
			c.Extents, c.Size = append(c.Extents, f.extent(2*i+2, "x")), 2*i+3
		}
	})))
	f.ok(f.unlinkOf("f"))
	for _, left := range []int{1, 0} {
		f.purge(nil)
		f.require(f.count(extents) == left && f.count(removals) == left, "%d extents and %d removals", f.count(extents), f.count(removals))
		f.wantStale(n)
		f.checkInvariants()
	}
}

func TestRenameMakesNoCycle(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	middle := f.mkdir(f.mkdir(f.root, "a"), "b")
	f.mkdir(middle, "c")
	top, bottom := at(f.root, "a"), at(middle, "c")
	f.refused(errs.Invalid, opOf(&api.TreeRename{From: top, To: bottom}))
	f.refused(errs.NotEmpty, opOf(&api.TreeRename{From: bottom, To: top}))
	f.refused(errs.Invalid, opOf(&api.TreeRename{From: top, To: bottom, Exchange: true}))
	f.refused(errs.Invalid, opOf(&api.TreeRename{From: bottom, To: top, Exchange: true}))
}

func TestResolveThroughLinks(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	dir := f.mkdir(f.root, "d")
	sub := f.mkdir(dir, "sub")
	symlink := func(name, target string) uint64 {
		return f.ok(opOf(&api.TreeMake{At: at(f.root, name), Type: syscall.S_IFLNK, Target: []byte(target), Opaque: name == "opaque"})).GetId()
	}
	for name, target := range map[string]string{"0": "d/sub", "out": "../d", "absolute": "/d", "opaque": "d", "loop": "loop", "slash": "f/"} {
		symlink(name, target)
	}
	for i := range MaxFollowed {
		symlink(strconv.Itoa(i+1), strconv.Itoa(i))
	}
	f.ok(f.write("f", 0, "x"))
	for path, want := range map[string]uint64{"": f.root, "0": sub, "1/..": dir, "1/../sub/.": sub, "39": sub} {
		n, err := f.Resolve(volume, path, true)
		f.require(n.ID == want, "%q: %d, %v, want %d", path, n.ID, err, want)
	}
	for _, path := range []string{"40", "out", "absolute", "opaque", "loop"} {
		_, followed := f.Resolve(volume, path, true)
		_, within := f.Resolve(volume, path+"/.", false)
		n, _ := f.Resolve(volume, path, false)
		f.require(errors.Is(followed, errs.NotFound) && errors.Is(within, errs.NotFound) && n.Type() == syscall.S_IFLNK, "%q: %v, %v, %v", path, followed, within, n)
	}
	for _, path := range []string{"f/x", "f/", "slash"} {
		_, err := f.Resolve(volume, path, true)
		f.require(errors.Is(err, errs.NotDir), "%q: %v", path, err)
	}
}

func TestChildrenAreInTheOrderOfS3(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.ok(f.write("a0", 0, "x"))
	f.ok(f.write("a-", 0, "x"))
	f.ok(f.write("a1", 0, "x"))
	f.store()
	f.mkdir(f.root, "a")
	f.ok(f.write("a.", 0, "x"))
	f.ok(f.unlinkOf("a1"))
	var got []string
	for k := range f.Children(f.root, "a.") {
		got = append(got, k)
	}
	f.require(slices.Equal(got, []string{"a.", "a/", "a0"}), "%q", got)
}

func TestOwnersAndTimes(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	set := &api.AttrChange{Mode: new(uint32(0o2770)), Uid: new(uint32(5)), Gid: new(uint32(6)), AtimeNs: new(int64(7)), MtimeNs: new(int64(8))}
	root := f.ok(opOf(&api.TreeSetAttr{Inode: f.root, Attr: set})).GetInode()
	f.require(root.GetAtimeNs() == 7 && root.GetMtimeNs() == 8 && root.GetCtimeNs() == f.now, "the root is %v", root)
	n := f.ok(opOf(&api.TreeMake{At: at(f.root, "f"), Type: syscall.S_IFREG, Attr: &api.AttrChange{Gid: new(uint32(9))}})).GetInode()
	f.require(n.GetUid() == 5 && n.GetGid() == 6 && f.needInode(f.root).GetMtimeNs() == f.now, "%v in %v", n, f.needInode(f.root))
	n = f.ok(f.write("f", 0, "x")).GetInode()
	f.require(n.GetMtimeNs() == f.now && f.needInode(f.root).GetMtimeNs() < f.now, "%v in %v", n, f.needInode(f.root))
	n = f.ok(opOf(&api.TreeRename{From: at(f.root, "f"), To: at(f.root, "g")})).GetInode()
	f.require(n.GetMtimeNs() < f.now && n.GetCtimeNs() == f.now, "the renamed file is %v", n)
}

func TestBadOperationsAreRefused(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	long := strings.Repeat("x", 40_000) // more than a key of the file may have
	for _, name := range []string{"", ".", "..", "a/b", "a\x00", long[:maxName+1]} {
		f.refused(errs.Invalid, f.write(name, 0, "x"))
	}
	for _, change := range []func(*api.TreeCommit){
		func(c *api.TreeCommit) { c.Size = 0 },
		func(c *api.TreeCommit) { c.Size = block.MaxWritten + 1 },
		func(c *api.TreeCommit) { c.Cut = new(int64(-1)) },
		func(c *api.TreeCommit) { c.Extents[0].Stride = 0 },
		func(c *api.TreeCommit) { c.Extents[0].Offset = -1 },
	} {
		f.refused(errs.Invalid, f.write("f", 0, "x", change))
	}
	f.refused(errs.Invalid, opOf(&api.TreeMake{At: at(f.root, "f")}))
	f.refused(errs.Invalid, opOf(&api.TreeMake{At: at(f.root, "f"), Type: syscall.S_IFLNK}))
	f.refused(errs.Invalid, opOf(&api.TreeSession{Worker: long}))
	keyed := f.unlinkOf("f")
	keyed.Request = []byte(long)
	f.refused(errs.Invalid, keyed)
	xattr := func(name string, size int) *api.TreeOp {
		return opOf(&api.TreeSetAttr{Inode: f.root, Attr: &api.AttrChange{Xattrs: []*api.Xattr{{Name: []byte(name), Value: make([]byte, size)}}}})
	}
	f.refused(errs.Unsupported, xattr("trusted.a", 1))
	f.refused(errs.Unsupported, xattr("user."+long, 1))
	f.refused(errs.NoSpace, xattr("user.a", maxXattrBytes))

	gone := f.mkdir(f.root, "d")
	f.ok(opOf(&api.TreeUnlink{At: at(f.root, "d"), Dir: true}))
	f.refused(errs.NotFound, opOf(&api.TreeMake{At: at(gone, "f"), Type: syscall.S_IFREG}))
	f.AddVolume(volume+1, 0, 0, 0)
	f.refused(errs.CrossStore, opOf(&api.TreeLink{Inode: f.ok(f.write("f", 0, "x")).GetId(), At: at(f.Volume(volume+1).GetRoot(), "f")}))
	f.ok(f.unlinkOf("f"))
	must.OK(t, f.RemoveVolume(volume))
	f.refused(errs.Stale, f.write("f", 0, "x"))
	f.store()
}
