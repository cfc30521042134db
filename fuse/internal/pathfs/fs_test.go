package pathfs

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"go.uber.org/goleak"

	"millrace/client"
	"millrace/fuse/internal/dispatch"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/fusetest"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/namecache"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/shared"
	"millrace/internal/errs"
)

// rig is a read-only file system that is not mounted.
type rig struct {
	*FS
	raw    gofuse.RawFileSystem // as the kernel has it
	logged bytes.Buffer
}

type cluster interface {
	shared.Client
	OpenEntry(ctx context.Context, e *client.Entry) (openfile.File, error)
}

func newRig(t *testing.T, c cluster) *rig {
	t.Helper()
	f := &rig{}
	o := shared.Options{Look: fileattr.Look{FileMode: fileattr.TypeFile | 0o444, DirMode: fileattr.TypeDir | 0o555}, EntryCache: 64 << 20, ListedNodes: 1 << 20}
	s := shared.New(t.Context(), o, c, c.OpenEntry, nil, slog.New(slog.NewTextHandler(&f.logged, nil)))
	s.Kernel.Server = &fakeBacker{}
	s.Req.Workers.Go(s.Req.Run)
	t.Cleanup(s.Req.Workers.Wait)
	f.FS = New(s, &client.Entry{Path: "/", Dir: true}, nil, nil)
	f.raw = dispatch.New(s, dispatch.Kinds{Paths: f.FS})
	return f
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func (f *rig) lookup(t *testing.T, parent uint64, name string) (gofuse.EntryOut, gofuse.Status) {
	t.Helper()
	var out gofuse.EntryOut
	st := f.raw.Lookup(nil, &gofuse.InHeader{NodeId: parent}, name, &out)
	return out, st
}

func (f *rig) open(node uint64, flags int) (gofuse.OpenOut, gofuse.Status) {
	var out gofuse.OpenOut
	st := f.raw.Open(nil, &gofuse.OpenIn{NodeId: node, Flags: uint32(flags)}, &out)
	return out, st
}

// dropHead makes an open file forget what was read when it was opened, by reading all of it.
func (f *rig) dropHead(o gofuse.OpenOut) {
	h, _ := f.Files.Get(o.Fh)
	res, _ := f.raw.Read(nil, &gofuse.ReadIn{Fh: o.Fh, Size: uint32(h.Size)}, make([]byte, h.Size))
	res.Done()
}

func TestLookupWithinFreshnessAsksNoMaster(t *testing.T) {
	c := fusetest.NewClient(time.Hour)
	c.PutSampleTree(3)
	f := newRig(t, c)
	out, st := f.lookup(t, kernel.RootID, "top.txt")
	if st != gofuse.OK || out.Size != 11 || out.Mode != fileattr.TypeFile|0o444 || out.EntryTimeout() < 59*time.Minute {
		t.Fatalf("%v %+v", st, out)
	}
	asked := c.Stats.Load()
	if again, st := f.lookup(t, kernel.RootID, "top.txt"); st != gofuse.OK || again.NodeId != out.NodeId {
		t.Error(st, again.NodeId)
	}
	if _, st := f.open(out.NodeId, os.O_RDONLY); st != gofuse.OK {
		t.Error(st)
	}
	if c.Stats.Load() != asked {
		t.Error("a master was asked")
	}
}

func TestListingPrimesOpens(t *testing.T) {
	c := fusetest.NewClient(time.Hour)
	c.PutSampleTree(100)
	f := newRig(t, c)
	dir, _ := f.lookup(t, kernel.RootID, "many")
	var od gofuse.OpenOut
	if st := f.raw.OpenDir(nil, &gofuse.OpenIn{NodeId: dir.NodeId}, &od); st != gofuse.OK {
		t.Fatal(st)
	}
	asked := c.Stats.Load()
	names := 0
	for off := uint64(0); ; {
		list := gofuse.NewDirEntryList(make([]byte, 4096), off)
		st := f.raw.ReadDirPlus(nil, &gofuse.ReadIn{Fh: od.Fh, Offset: off}, list)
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
			if outs[i].Ino != fileattr.DerivedNumber(c.Entries["/many/"+e.Name]) || e.Ino != outs[i].Ino {
				t.Error("inode numbers", e.Ino, outs[i].Ino)
			}
			if _, st := f.open(outs[i].NodeId, os.O_RDONLY); st != gofuse.OK {
				t.Error(e.Name, st)
			}
			f.Forget(outs[i].NodeId, 1)
		}
	}
	f.raw.ReleaseDir(&gofuse.ReleaseIn{Fh: od.Fh})
	if names != 100 || c.Stats.Load() != asked || f.table.len() != 2 {
		t.Error(names, c.Stats.Load()-asked, f.table.len())
	}
}

func TestOpenOfSupersededNode(t *testing.T) {
	c := fusetest.NewClient(0) // nothing may be kept
	c.Put("/x", 5, "v1")
	f := newRig(t, c)
	old, _ := f.lookup(t, kernel.RootID, "x")
	if _, st := f.open(old.NodeId, os.O_RDONLY); st != gofuse.OK {
		t.Fatal(st)
	}
	c.Put("/x", 6, "v2")
	now, _ := f.lookup(t, kernel.RootID, "x")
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
	if f.raw.GetAttr(nil, &gofuse.GetAttrIn{NodeId: old.NodeId}, &attr); attr.Size != 5 {
		t.Error("the size of a node changed")
	}
}

// TestOpenLooksWhenNothingIsFresh: a node that nobody has open is opened at the
// version that there is now.
func TestOpenLooksWhenNothingIsFresh(t *testing.T) {
	c := fusetest.NewClient(0)
	c.Put("/x", 5, "v1")
	f := newRig(t, c)
	out, _ := f.lookup(t, kernel.RootID, "x")
	f.Entries.Drop("/x")
	c.Put("/x", 6, "v2")
	o, st := f.open(out.NodeId, os.O_RDONLY)
	if st != gofuse.OK {
		t.Fatal("changed:", st)
	}
	if file, _ := f.Files.Get(o.Fh); file.Size != 6 {
		t.Errorf("opened with %d bytes", file.Size)
	}
	f.close(o)
	c.Remove("/x")
	f.Entries.Drop("/x")
	if _, st := f.open(out.NodeId, os.O_RDONLY); st != gofuse.Status(syscall.ESTALE) {
		t.Error("removed: the kernel is not to look again:", st)
	}
	if _, st := f.lookup(t, kernel.RootID, "x"); st != gofuse.ENOENT {
		t.Error("removed:", st)
	}
	if _, st := f.open(out.NodeId, os.O_RDONLY); st != gofuse.ENOENT {
		t.Error("removed, and opened without its name:", st)
	}
}

// TestAttributesLastWhileOpen: a program that reads what the kernel has of an open file has the
// kernel ask for the attributes whenever they are not valid any more. It is not to.
func TestAttributesLastWhileOpen(t *testing.T) {
	c := fusetest.NewClient(time.Nanosecond)
	c.Put("/x", 5, "v1")
	f := newRig(t, c)
	x, _ := f.lookup(t, kernel.RootID, "x")
	valid := func() time.Duration {
		var attr gofuse.AttrOut
		if st := f.raw.GetAttr(nil, &gofuse.GetAttrIn{NodeId: x.NodeId}, &attr); st != gofuse.OK {
			t.Fatal(st)
		}
		return attr.Timeout()
	}
	o, _ := f.open(x.NodeId, os.O_RDONLY)
	if d := valid(); d < time.Minute {
		t.Errorf("valid for %v while it is open", d)
	}
	f.close(o)
	if d := valid(); d > kernel.AttrGrace {
		t.Errorf("valid for %v when nobody has it open", d)
	}
}

func TestKnownFilesOutliveTheMasters(t *testing.T) { synctest.Test(t, knownFilesOutliveTheMasters) }

func knownFilesOutliveTheMasters(t *testing.T) {
	c := fusetest.NewClient(time.Nanosecond)
	c.Put("/x", 5, "v1")
	f := newRig(t, c)
	out, _ := f.lookup(t, kernel.RootID, "x")
	time.Sleep(time.Millisecond)
	c.Fail(errs.E(errs.Unavailable, "stat", "", nil))
	again, st := f.lookup(t, kernel.RootID, "x")
	if st != gofuse.OK || again.NodeId != out.NodeId || again.EntryTimeout() != outageTimeout {
		t.Fatal(st, again.EntryTimeout())
	}
	if _, st := f.open(out.NodeId, os.O_RDONLY); st != gofuse.OK {
		t.Error(st)
	}
	if _, st := f.lookup(t, kernel.RootID, "unknown"); st != gofuse.EIO {
		t.Error(st)
	}
	asked := c.Stats.Load()
	if f.lookup(t, kernel.RootID, "x"); asked == 0 || c.Stats.Load() != asked {
		t.Error("each name waits for the silent masters by itself")
	}
	time.Sleep(time.Minute) // they are asked again
	// Freshness "always" promises that every open sees the newest version.
	c.Fail(nil)
	c.ValidFor(0)
	strict, _ := f.lookup(t, kernel.RootID, "x")
	c.Fail(errs.E(errs.Unavailable, "stat", "", nil))
	if _, st := f.lookup(t, kernel.RootID, "x"); st != gofuse.EIO {
		t.Error(st, strict.NodeId)
	}
}

func TestStaleReadMakesTheNextOpenLook(t *testing.T) {
	c := fusetest.NewClient(time.Hour)
	c.Put("/x", 2*openfile.MaxHead, "v1")
	f := newRig(t, c)
	out, _ := f.lookup(t, kernel.RootID, "x")
	o, _ := f.open(out.NodeId, os.O_RDONLY)
	c.Lose(c.Entries["/x"].FileID)
	c.Put("/x", 5, "v2")
	in := &gofuse.ReadIn{Fh: o.Fh, Size: 4096, Offset: openfile.MaxHead}
	if _, st := f.raw.Read(nil, in, make([]byte, 4096)); st != gofuse.Status(syscall.ESTALE) {
		t.Fatal(st)
	}
	if _, st := f.open(out.NodeId, os.O_RDONLY); st != gofuse.Status(syscall.ESTALE) {
		t.Fatal(st)
	}
	fresh, st := f.lookup(t, kernel.RootID, "x")
	if st != gofuse.OK || fresh.NodeId == out.NodeId {
		t.Fatal(st, fresh.NodeId)
	}
}

func TestNamesThatCannotBe(t *testing.T) {
	c := fusetest.NewClient(0)
	c.Put("/d/x", 5, "v1")
	f := newRig(t, c)
	for name, want := range map[string]gofuse.Status{
		"": gofuse.ENOENT, ".": gofuse.ENOENT, "..": gofuse.ENOENT, "none": gofuse.ENOENT,
		string(make([]byte, namecache.MaxName+1)): gofuse.Status(syscall.ENAMETOOLONG),
	} {
		if _, st := f.lookup(t, kernel.RootID, name); st != want {
			t.Errorf("%.10q: %v", name, st)
		}
	}
	d, _ := f.lookup(t, kernel.RootID, "d")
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
	if st := f.raw.OpenDir(nil, &gofuse.OpenIn{NodeId: x.NodeId}, &gofuse.OpenOut{}); st != gofuse.ENOTDIR {
		t.Error(st)
	}
}

func TestEveryWriteIsRefused(t *testing.T) {
	c := fusetest.NewClient(0)
	c.Put("/x", 5, "v1")
	f := newRig(t, c)
	x, _ := f.lookup(t, kernel.RootID, "x")
	for _, flags := range []int{os.O_WRONLY, os.O_RDWR, os.O_RDONLY | os.O_TRUNC} {
		if _, st := f.open(x.NodeId, flags); st != gofuse.EROFS {
			t.Errorf("open %#x: %v", flags, st)
		}
	}
	_, write := f.raw.Write(nil, nil, nil)
	_, writev := f.raw.Writev(nil, nil, nil)
	_, copied := f.raw.CopyFileRange(nil, nil)
	for name, st := range map[string]gofuse.Status{
		"setattr": f.raw.SetAttr(nil, nil, nil), "mknod": f.raw.Mknod(nil, nil, "", nil), "mkdir": f.raw.Mkdir(nil, nil, "", nil),
		"unlink": f.raw.Unlink(nil, nil, ""), "rmdir": f.raw.Rmdir(nil, nil, ""), "rename": f.raw.Rename(nil, nil, "", ""),
		"link": f.raw.Link(nil, nil, "", nil), "symlink": f.raw.Symlink(nil, nil, "", "", nil),
		"setxattr": f.raw.SetXAttr(nil, nil, "", nil), "removexattr": f.raw.RemoveXAttr(nil, nil, ""),
		"create": f.raw.Create(nil, nil, "", nil), "tmpfile": f.raw.Tmpfile(nil, nil, nil), "fallocate": f.raw.Fallocate(nil, nil),
		"write": write, "writev": writev, "copy_file_range": copied,
		"access": f.raw.Access(nil, &gofuse.AccessIn{Mask: gofuse.W_OK}),
	} {
		if st != gofuse.EROFS {
			t.Errorf("%s: %v", name, st)
		}
	}
}

// TestInterrupt checks that a read goes on when its process got a signal, and
// ends when the process is killed.
func TestInterrupt(t *testing.T) { synctest.Test(t, interrupt) }

func interrupt(t *testing.T) {
	c := fusetest.NewClient(time.Hour)
	c.Put("/x", 5, "v1")
	c.Stall = make(chan struct{})
	f := newRig(t, c)
	x, _ := f.lookup(t, kernel.RootID, "x")
	o, _ := f.open(x.NodeId, os.O_RDONLY)
	read := func(pid uint32, cancel chan struct{}) <-chan gofuse.Status {
		done := make(chan gofuse.Status, 1)
		go func() {
			in := &gofuse.ReadIn{Fh: o.Fh, Size: 4096}
			in.Pid = pid
			_, st := f.raw.Read(cancel, in, make([]byte, 4096))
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
	case <-time.After(3 * kernel.WatchInterval):
	}
	close(c.Stall)
	if st := <-live; st != gofuse.OK {
		t.Error(st)
	}
}

// A LOOKUP of what is known and there costs what the name costs: the path that
// is put together, and nothing for the answer.
func TestLookupAllocatesLittle(t *testing.T) {
	c := fusetest.NewClient(time.Hour)
	c.Put("/a", 1, "v1")
	f := newRig(t, c)
	f.lookup(t, kernel.RootID, "a")
	var out gofuse.EntryOut
	in := &gofuse.InHeader{NodeId: kernel.RootID}
	if n := testing.AllocsPerRun(500, func() { f.raw.Lookup(nil, in, "a", &out) }); n > 1 {
		t.Errorf("%v allocations for each LOOKUP", n)
	}
	if n := c.Stats.Load(); n != 1 {
		t.Errorf("a master was asked %d times", n)
	}
}
