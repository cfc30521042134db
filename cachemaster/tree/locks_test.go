package tree

import (
	"slices"
	"syscall"
	"testing"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/api/wire"
	"millrace/internal/errs"
	"millrace/internal/filelock"
)

// locker is a holder in a session of its own.
type locker struct {
	*fixture

	session uint64
	lock    *api.TreeLock
}

func (f *fixture) locker(lock *api.TreeLock) *locker {
	return &locker{f, f.ok(opOf(&api.TreeSession{})).GetId(), lock}
}

func byPath(p string) *api.TreeLock { return &api.TreeLock{Path: []byte(p)} }

func shared(start, end uint64) filelock.Range { return filelock.Range{Start: start, End: end} }
func exclusive(start, end uint64) filelock.Range {
	return filelock.Range{Start: start, End: end, Exclusive: true}
}

func (l *locker) op(ranges ...filelock.Range) *api.TreeOp {
	lock := proto.CloneOf(l.lock)
	lock.Ranges = wire.FromRanges(ranges)
	op := l.stamped(&api.TreeOp{Change: &api.TreeOp_Lock{Lock: lock}})
	op.Stamp.Session = l.session
	return op
}

func (l *locker) gets(ranges ...filelock.Range) {
	l.t.Helper()
	conflict := l.ok(l.op(ranges...)).GetConflict()
	l.require(conflict == nil, "%v of %v: %v is in the way", ranges, l.lock, conflict)
}

func (l *locker) meets(want filelock.Range, ranges ...filelock.Range) {
	l.t.Helper()
	got := wire.ToRange(l.ok(l.op(ranges...)).GetConflict())
	l.require(got != nil && *got == want, "%v of %v: %v is in the way, want %v", ranges, l.lock, got, want)
}

func TestLocksConflictAcrossGroups(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	a, b := f.locker(byPath("/f")), f.locker(byPath("/f"))
	a.gets(shared(0, 9), exclusive(20, 29))
	f.store()
	b.gets(shared(5, 19))
	b.meets(exclusive(20, 29), shared(5, 20))
	a.meets(shared(5, 19), exclusive(0, 9), exclusive(20, 29))
	b.meets(shared(0, 9), exclusive(0, 0)) // a has kept what it had

	all := exclusive(0, filelock.EOF)
	f.locker(&api.TreeLock{Path: []byte("/f"), Flock: true}).gets(all)
	f.locker(byPath("/f2")).gets(all)
	(&locker{f, a.session, &api.TreeLock{Path: []byte("/f"), Holder: 1, Group: 1}}).meets(exclusive(20, 29), shared(20, 20))
	(&locker{f, a.session, &api.TreeLock{Path: []byte("/f"), Holder: 1}}).gets(shared(20, 20))

	a.gets()
	b.meets(shared(20, 20), all)
	f.ok(endOf(a.session))
	b.gets(all)
	f.require(f.apply(a.op(all)).GetExpired(), "an ended session has set a lock")
	f.Leap(1 << 40)
	f.require(f.count(locks)+f.count(lockIndex) == 0, "a restore has left %d locks and %d index rows", f.count(locks), f.count(lockIndex))
}

func TestLocksFollowRenames(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for _, p := range []string{"/d", "/d/x", "/d.x", "/dx"} {
		f.locker(byPath(p)).gets(exclusive(0, 9))
	}
	replaced := f.locker(byPath("/e/x"))
	replaced.gets(exclusive(0, 9))
	f.ok(&api.TreeOp{Change: &api.TreeOp_MoveLocks{MoveLocks: &api.TreeMoveLocks{From: []byte("/d"), To: []byte("/e")}}})
	var paths []string
	for _, l := range f.Locks("") {
		paths = append(paths, string(l.GetPath()))
	}
	f.require(slices.Equal(paths, []string{"/e", "/e/x", "/d.x", "/dx", "/e/x"}), "the locks are at %v", paths)
	replaced.gets(shared(0, 4)) // giving up is never a conflict
	replaced.meets(exclusive(0, 9), exclusive(0, 4))
	own, foreign := f.locker(byPath("/d/x")), f.locker(byPath("/d/y"))
	own.gets(exclusive(0, 9))
	foreign.gets(exclusive(0, 9))
	f.ok(&api.TreeOp{Change: &api.TreeOp_MoveLocks{MoveLocks: &api.TreeMoveLocks{From: []byte("/d"), To: []byte("/g"), Session: own.session}}})
	(&locker{f, own.session, &api.TreeLock{Path: []byte("/g/x"), Holder: 1}}).gets(shared(0, 0))
	(&locker{f, foreign.session, &api.TreeLock{Path: []byte("/g/y"), Holder: 1}}).meets(exclusive(0, 9), shared(0, 0))
	foreign.gets(exclusive(0, 19))
}

func TestExclusiveLocksMarkTheirInode(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	id := f.ok(f.write("f", 0, "a")).GetId()
	marks := func(flocked, rangeLocked bool) {
		t.Helper()
		n := f.needInode(id)
		f.require(n.GetFlocked() == flocked && n.GetRangeLocked() == rangeLocked, "the inode is %v", n)
	}
	l := f.locker(&api.TreeLock{Inode: id})
	l.gets(shared(0, 9))
	marks(false, false)
	f.locker(&api.TreeLock{Inode: id, Flock: true}).gets(exclusive(0, filelock.EOF))
	marks(true, false)
	l.gets(exclusive(0, 9))
	l.gets()
	f.ok(f.write("f", 0, "b", replacing))
	marks(true, true)
}

func TestEndedFenceChangesNothing(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	holder := f.locker(byPath("/f"))
	fenced := func(op *api.TreeOp) *api.TreeOp {
		op.Fence = holder.session
		return op
	}
	done := fenced(f.write("f", 0, "a"))
	f.ok(done)
	f.ok(endOf(holder.session))
	f.ok(done) // its repetition gets the answer
	for _, op := range []*api.TreeOp{
		f.write("f", 0, "b"), f.unlinkOf("f"), opOf(&api.TreeMake{At: at(f.root, "d"), Type: syscall.S_IFDIR}), f.locker(byPath("/f")).op(shared(0, 0)),
	} {
		f.refused(errs.Unknown, fenced(op))
	}
}

func TestBadLocksAreRefused(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for _, lock := range []*api.TreeLock{{}, {Inode: 1, Path: []byte("/f")}, byPath("/a\x00b"), {Inode: 1, Command: make([]byte, maxID+1)}} {
		f.refused(errs.Invalid, f.locker(lock).op(shared(0, 0)))
	}
	l := f.locker(byPath("/f"))
	f.refused(errs.Invalid, l.op(shared(0, 5), shared(5, 9)))
	unstamped := l.op(shared(0, 0))
	unstamped.Stamp = nil
	f.refused(errs.Invalid, unstamped)

	f.save(key(sessions, l.session), &api.TreeSession{LockedRanges: maxLocked - 2})
	other := &locker{f, l.session, &api.TreeLock{Path: []byte("/g"), Holder: 1}}
	l.gets(shared(0, 0))
	l.gets(shared(0, 1), shared(5, 6))
	f.refused(errs.NoSpace, other.op(shared(0, 0)))
	l.gets()
	other.gets(shared(0, 0))
}
