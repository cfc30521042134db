package fuse

import (
	"context"
	"log/slog"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/namecache"
	"millrace/internal/errs"
)

// newTestFsys returns a file system that is not mounted.
func newTestFsys(t *testing.T, c Client) *fsys {
	t.Helper()
	cfg := DefaultConfig()
	l, err := cfg.look()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	req := newRequests(ctx)
	req.workers.Go(req.run)
	t.Cleanup(func() { cancel(); req.workers.Wait() })
	return newFsys(&cfg, l, &client.Entry{Path: "/", Dir: true}, c, req, newMetrics(), slog.New(slog.DiscardHandler))
}

func (f *fsys) lookup(t *testing.T, parent uint64, name string) (gofuse.EntryOut, gofuse.Status) {
	t.Helper()
	var out gofuse.EntryOut
	st := f.Lookup(nil, &gofuse.InHeader{NodeId: parent}, name, &out)
	return out, st
}

func (f *fsys) open(node uint64, flags int) (gofuse.OpenOut, gofuse.Status) {
	var out gofuse.OpenOut
	st := f.Open(nil, &gofuse.OpenIn{InHeader: gofuse.InHeader{NodeId: node}, Flags: uint32(flags)}, &out)
	return out, st
}

// dropHead makes an open file forget what was read when it was opened.
func (f *fsys) dropHead(o gofuse.OpenOut) {
	file, _ := f.files.get(o.Fh)
	file.head.drop()
}

func TestLookupWithinFreshnessAsksNoMaster(t *testing.T) {
	c := newFake(time.Hour)
	sampleTree(c, 3)
	f := newTestFsys(t, c)
	out, st := f.lookup(t, rootID, "top.txt")
	if st != gofuse.OK || out.Size != 11 || out.Mode != typeFile|0o444 || out.EntryTimeout() < 59*time.Minute {
		t.Fatalf("%v %+v", st, out)
	}
	asked := c.stats.Load()
	if again, st := f.lookup(t, rootID, "top.txt"); st != gofuse.OK || again.NodeId != out.NodeId {
		t.Error(st, again.NodeId)
	}
	if _, st := f.open(out.NodeId, os.O_RDONLY); st != gofuse.OK {
		t.Error(st)
	}
	if c.stats.Load() != asked {
		t.Error("a master was asked")
	}
}

func TestListingPrimesOpens(t *testing.T) {
	c := newFake(time.Hour)
	sampleTree(c, 100)
	f := newTestFsys(t, c)
	dir, _ := f.lookup(t, rootID, "many")
	var od gofuse.OpenOut
	if st := f.OpenDir(nil, &gofuse.OpenIn{InHeader: gofuse.InHeader{NodeId: dir.NodeId}}, &od); st != gofuse.OK {
		t.Fatal(st)
	}
	asked := c.stats.Load()
	names := 0
	for off := uint64(0); ; {
		list := gofuse.NewDirEntryList(make([]byte, 4096), off)
		st := f.ReadDirPlus(nil, &gofuse.ReadIn{Fh: od.Fh, Offset: off}, list)
		if st != gofuse.OK {
			t.Fatal(st)
		}
		entries, outs, err := gofuse.ParseDirLookupEntries(list.Bytes())
		if err != nil {
			t.Fatal(err)
		}
		if len(entries) == 0 {
			break
		}
		for i, e := range entries {
			off = e.Off
			if e.Name == "." || e.Name == ".." {
				if outs[i].NodeId != 0 {
					t.Error("a dot entry refers to a node")
				}
				continue
			}
			names++
			if outs[i].Ino != inode(c.entries["/many/"+e.Name]) || e.Ino != outs[i].Ino {
				t.Error("inode numbers", e.Ino, outs[i].Ino)
			}
			if _, st := f.open(outs[i].NodeId, os.O_RDONLY); st != gofuse.OK {
				t.Error(e.Name, st)
			}
			f.Forget(outs[i].NodeId, 1)
		}
	}
	f.ReleaseDir(&gofuse.ReleaseIn{Fh: od.Fh})
	if names != 100 || c.stats.Load() != asked || f.table.len() != 2 {
		t.Error(names, c.stats.Load()-asked, f.table.len())
	}
}

func TestOpenOfSupersededNode(t *testing.T) {
	c := newFake(0) // nothing may be kept
	c.put("/x", 5, "v1")
	f := newTestFsys(t, c)
	old, _ := f.lookup(t, rootID, "x")
	if _, st := f.open(old.NodeId, os.O_RDONLY); st != gofuse.OK {
		t.Fatal(st)
	}
	c.put("/x", 6, "v2")
	now, _ := f.lookup(t, rootID, "x")
	if now.NodeId == old.NodeId || now.Ino == old.Ino || now.Size != 6 {
		t.Fatalf("%+v %+v", old, now)
	}
	if _, st := f.open(old.NodeId, os.O_RDONLY); st != gofuse.Status(syscall.ESTALE) {
		t.Error(st)
	}
	if _, st := f.open(now.NodeId, os.O_RDONLY); st != gofuse.OK {
		t.Error(st)
	}
	var attr gofuse.AttrOut
	if f.GetAttr(nil, &gofuse.GetAttrIn{InHeader: gofuse.InHeader{NodeId: old.NodeId}}, &attr); attr.Size != 5 {
		t.Error("the size of a node changed")
	}
}

// TestOpenLooksWhenNothingIsFresh: a node that nobody has open is opened at the
// version that there is now.
func TestOpenLooksWhenNothingIsFresh(t *testing.T) {
	c := newFake(0)
	c.put("/x", 5, "v1")
	f := newTestFsys(t, c)
	out, _ := f.lookup(t, rootID, "x")
	f.entries.Drop("/x")
	c.put("/x", 6, "v2")
	o, st := f.open(out.NodeId, os.O_RDONLY)
	if st != gofuse.OK {
		t.Fatal("changed:", st)
	}
	if file, _ := f.files.get(o.Fh); file.size != 6 {
		t.Errorf("opened with %d bytes", file.size)
	}
	f.close(o)
	c.remove("/x")
	f.entries.Drop("/x")
	if _, st := f.open(out.NodeId, os.O_RDONLY); st != gofuse.Status(syscall.ESTALE) {
		t.Error("removed: the kernel is not to look again:", st)
	}
	if _, st := f.lookup(t, rootID, "x"); st != gofuse.ENOENT {
		t.Error("removed:", st)
	}
	if _, st := f.open(out.NodeId, os.O_RDONLY); st != gofuse.ENOENT {
		t.Error("removed, and opened without its name:", st)
	}
}

// TestAttributesLastWhileOpen: a program that reads what the kernel has of an open file has the
// kernel ask for the attributes whenever they are not valid any more. It is not to.
func TestAttributesLastWhileOpen(t *testing.T) {
	c := newFake(time.Nanosecond)
	c.put("/x", 5, "v1")
	f := newTestFsys(t, c)
	x, _ := f.lookup(t, rootID, "x")
	valid := func() time.Duration {
		var attr gofuse.AttrOut
		if st := f.GetAttr(nil, &gofuse.GetAttrIn{InHeader: gofuse.InHeader{NodeId: x.NodeId}}, &attr); st != gofuse.OK {
			t.Fatal(st)
		}
		return attr.Timeout()
	}
	o, _ := f.open(x.NodeId, os.O_RDONLY)
	if d := valid(); d < time.Minute {
		t.Errorf("valid for %v while it is open", d)
	}
	f.close(o)
	if d := valid(); d > attrGrace {
		t.Errorf("valid for %v when nobody has it open", d)
	}
}

func TestKnownFilesOutliveTheMasters(t *testing.T) { synctest.Test(t, knownFilesOutliveTheMasters) }

func knownFilesOutliveTheMasters(t *testing.T) {
	c := newFake(time.Nanosecond)
	c.put("/x", 5, "v1")
	f := newTestFsys(t, c)
	out, _ := f.lookup(t, rootID, "x")
	time.Sleep(time.Millisecond)
	c.fail(errs.E(errs.Unavailable, "stat", "", nil))
	again, st := f.lookup(t, rootID, "x")
	if st != gofuse.OK || again.NodeId != out.NodeId || again.EntryTimeout() != outageTimeout {
		t.Fatal(st, again.EntryTimeout())
	}
	if _, st := f.open(out.NodeId, os.O_RDONLY); st != gofuse.OK {
		t.Error(st)
	}
	if _, st := f.lookup(t, rootID, "unknown"); st != gofuse.EIO {
		t.Error(st)
	}
	asked := c.stats.Load()
	if f.lookup(t, rootID, "x"); asked == 0 || c.stats.Load() != asked {
		t.Error("each name waits for the silent masters by itself")
	}
	time.Sleep(time.Minute) // they are asked again
	// Freshness "always" promises that every open sees the newest version.
	c.fail(nil)
	c.validFor(0)
	strict, _ := f.lookup(t, rootID, "x")
	c.fail(errs.E(errs.Unavailable, "stat", "", nil))
	if _, st := f.lookup(t, rootID, "x"); st != gofuse.EIO {
		t.Error(st, strict.NodeId)
	}
}

func TestStaleReadMakesTheNextOpenLook(t *testing.T) {
	c := newFake(time.Hour)
	c.put("/x", 2*headMost, "v1")
	f := newTestFsys(t, c)
	out, _ := f.lookup(t, rootID, "x")
	o, _ := f.open(out.NodeId, os.O_RDONLY)
	c.lose(c.entries["/x"].FileID)
	c.put("/x", 5, "v2")
	in := &gofuse.ReadIn{Fh: o.Fh, Size: 4096, Offset: headMost}
	if _, st := f.Read(nil, in, make([]byte, 4096)); st != gofuse.Status(syscall.ESTALE) {
		t.Fatal(st)
	}
	if _, st := f.open(out.NodeId, os.O_RDONLY); st != gofuse.Status(syscall.ESTALE) {
		t.Fatal(st)
	}
	fresh, st := f.lookup(t, rootID, "x")
	if st != gofuse.OK || fresh.NodeId == out.NodeId {
		t.Fatal(st, fresh.NodeId)
	}
}

func TestNamesThatCannotBe(t *testing.T) {
	c := newFake(0)
	c.put("/d/x", 5, "v1")
	f := newTestFsys(t, c)
	for name, want := range map[string]gofuse.Status{
		"": gofuse.ENOENT, ".": gofuse.ENOENT, "..": gofuse.ENOENT, "none": gofuse.ENOENT,
		string(make([]byte, namecache.MaxName+1)): gofuse.Status(syscall.ENAMETOOLONG),
	} {
		if _, st := f.lookup(t, rootID, name); st != want {
			t.Errorf("%.10q: %v", name, st)
		}
	}
	d, _ := f.lookup(t, rootID, "d")
	x, _ := f.lookup(t, d.NodeId, "x")
	if _, st := f.lookup(t, x.NodeId, "y"); st != gofuse.ENOTDIR {
		t.Error(st)
	}
	if _, st := f.lookup(t, 4711, "y"); st != gofuse.Status(syscall.ESTALE) {
		t.Error(st)
	}
	if _, st := f.open(d.NodeId, os.O_RDONLY); st != gofuse.EISDIR {
		t.Error(st)
	}
	if st := f.OpenDir(nil, &gofuse.OpenIn{InHeader: gofuse.InHeader{NodeId: x.NodeId}}, &gofuse.OpenOut{}); st != gofuse.ENOTDIR {
		t.Error(st)
	}
}

func TestEveryWriteIsRefused(t *testing.T) {
	c := newFake(0)
	c.put("/x", 5, "v1")
	f := newTestFsys(t, c)
	x, _ := f.lookup(t, rootID, "x")
	for _, flags := range []int{os.O_WRONLY, os.O_RDWR, os.O_RDONLY | os.O_TRUNC} {
		if _, st := f.open(x.NodeId, flags); st != gofuse.EROFS {
			t.Errorf("open %#x: %v", flags, st)
		}
	}
	_, write := f.Write(nil, nil, nil)
	_, writev := f.Writev(nil, nil, nil)
	_, copied := f.CopyFileRange(nil, nil)
	for name, st := range map[string]gofuse.Status{
		"setattr": f.SetAttr(nil, nil, nil), "mknod": f.Mknod(nil, nil, "", nil), "mkdir": f.Mkdir(nil, nil, "", nil),
		"unlink": f.Unlink(nil, nil, ""), "rmdir": f.Rmdir(nil, nil, ""), "rename": f.Rename(nil, nil, "", ""),
		"link": f.Link(nil, nil, "", nil), "symlink": f.Symlink(nil, nil, "", "", nil),
		"setxattr": f.SetXAttr(nil, nil, "", nil), "removexattr": f.RemoveXAttr(nil, nil, ""),
		"create": f.Create(nil, nil, "", nil), "tmpfile": f.Tmpfile(nil, nil, nil), "fallocate": f.Fallocate(nil, nil),
		"write": write, "writev": writev, "copy_file_range": copied,
		"access": f.Access(nil, &gofuse.AccessIn{Mask: gofuse.W_OK}),
	} {
		if st != gofuse.EROFS {
			t.Errorf("%s: %v", name, st)
		}
	}
}

// TestInterrupt checks that a read goes on when its process got a signal, and
// ends when the process is killed.
func TestInterrupt(t *testing.T) {
	c := newFake(time.Hour)
	c.put("/x", 5, "v1")
	c.stall = make(chan struct{})
	f := newTestFsys(t, c)
	x, _ := f.lookup(t, rootID, "x")
	o, _ := f.open(x.NodeId, os.O_RDONLY)
	read := func(pid uint32, cancel chan struct{}) <-chan gofuse.Status {
		done := make(chan gofuse.Status, 1)
		go func() {
			in := &gofuse.ReadIn{Fh: o.Fh, Size: 4096}
			in.Pid = pid
			_, st := f.Read(cancel, in, make([]byte, 4096))
			done <- st
		}()
		return done
	}
	interrupted := make(chan struct{})
	close(interrupted)
	// A process that does not exist counts as killed.
	if st := <-read(1<<31-1, interrupted); st != gofuse.Status(syscall.EINTR) {
		t.Error(st)
	}
	live := read(uint32(os.Getpid()), interrupted)
	select {
	case st := <-live:
		t.Error("a signal ended the read:", st)
	case <-time.After(3 * doomedEvery):
	}
	close(c.stall)
	if st := <-live; st != gofuse.OK {
		t.Error(st)
	}
}

// A LOOKUP of what is known and there costs what the name costs: the path that
// is put together, and nothing for the answer.
func TestLookupAllocatesLittle(t *testing.T) {
	c := newFake(time.Hour)
	c.put("/a", 1, "v1")
	f := newTestFsys(t, c)
	f.lookup(t, rootID, "a")
	var out gofuse.EntryOut
	in := &gofuse.InHeader{NodeId: rootID}
	if n := testing.AllocsPerRun(500, func() { f.Lookup(nil, in, "a", &out) }); n > 1 {
		t.Errorf("%v allocations for each LOOKUP", n)
	}
	if n := c.stats.Load(); n != 1 {
		t.Errorf("a master was asked %d times", n)
	}
}
