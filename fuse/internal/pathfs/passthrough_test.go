package pathfs

import (
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/fuse/internal/fusetest"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
)

// fakeBacker is a kernel that takes backing files, or does not.
type fakeBacker struct {
	errno      syscall.Errno
	registered map[int32]bool
	last       int32
	tried      int
	notified   []string
}

func (k *fakeBacker) RegisterBackingFd(*gofuse.BackingMap) (int32, syscall.Errno) {
	if k.tried++; k.errno != 0 {
		return 0, k.errno
	}
	k.last++
	k.registered[k.last] = true
	return k.last, 0
}

func (k *fakeBacker) UnregisterBackingFd(id int32) syscall.Errno {
	if !k.registered[id] {
		return unix.ENOENT
	}
	delete(k.registered, id)
	return 0
}

func (k *fakeBacker) InodeNotify(uint64, int64, int64) gofuse.Status { return gofuse.OK }

func (k *fakeBacker) InodeNotifyStoreCache(uint64, int64, []byte) gofuse.Status { return gofuse.OK }

func (k *fakeBacker) EntryNotify(parent uint64, name string) gofuse.Status {
	k.notified = append(k.notified, fmt.Sprint(parent, name))
	return gofuse.OK
}

func (f *rig) withBacker(k *fakeBacker) {
	k.registered = map[int32]bool{}
	f.Kernel = kernel.Conn{Server: k, Capabilities: gofuse.CAP_PASSTHROUGH}
	f.Files.Passthrough.Begin()
}

func (f *rig) close(o gofuse.OpenOut) {
	f.raw.Release(nil, &gofuse.ReleaseIn{Fh: o.Fh})
}

// TestOneBackingForANode registers it at the first open and takes it back
// after the last release, and never keeps the kernel's pages beside it.
func TestOneBackingForANode(t *testing.T) {
	c := fusetest.NewLocalClient(t)
	c.Put("/x", 1<<20, "v1")
	f := newRig(t, c)
	k := &fakeBacker{}
	f.withBacker(k)
	x, _ := f.lookup(t, kernel.RootID, "x")
	var list []gofuse.OpenOut
	for i := range 5 {
		if i == 3 {
			c.SetLocal(false) // it is evicted meanwhile
		}
		o, st := f.open(x.NodeId, os.O_RDONLY)
		if st != gofuse.OK || o.OpenFlags != gofuse.FOPEN_PASSTHROUGH|gofuse.FOPEN_NOFLUSH || o.BackingID != 1 {
			t.Fatalf("open %d: %v, flags %#x, backing file %d", i, st, o.OpenFlags, o.BackingID)
		}
		list = append(list, o)
	}
	for i, o := range list {
		if len(k.registered) != 1 || c.Descriptors.Load() != 1 {
			t.Fatalf("before release %d: %d backing files, %d descriptors", i, len(k.registered), c.Descriptors.Load())
		}
		f.close(o)
	}
	if len(k.registered) != 0 || c.Descriptors.Load() != 0 || k.tried != 1 {
		t.Errorf("%d backing files and %d descriptors are left; %d registered", len(k.registered), c.Descriptors.Load(), k.tried)
	}
	// Nobody has it open: it may change its mode.
	o, st := f.open(x.NodeId, os.O_RDONLY)
	if st != gofuse.OK || o.OpenFlags != gofuse.FOPEN_KEEP_CACHE|gofuse.FOPEN_NOFLUSH || o.BackingID != 0 {
		t.Errorf("%v, flags %#x, backing file %d", st, o.OpenFlags, o.BackingID)
	}
	c.SetLocal(true)
	beside, _ := f.open(x.NodeId, os.O_RDONLY)
	if beside.BackingID != 0 {
		t.Error("two modes at once")
	}
	f.close(o)
	f.close(beside)
	if o, _ = f.open(x.NodeId, os.O_RDONLY); o.BackingID != 2 {
		t.Error("no backing file")
	}
	f.close(o)
}

// TestFirstOpensTogether has a second open come and decide while the first one
// asks for its descriptor.
func TestFirstOpensTogether(t *testing.T) {
	for _, faster := range []bool{false, true} { // whether it gets passthrough
		c := fusetest.NewLocalClient(t)
		c.Put("/x", 1<<20, "v1")
		f := newRig(t, c)
		k := &fakeBacker{}
		f.withBacker(k)
		x, _ := f.lookup(t, kernel.RootID, "x")
		var second gofuse.OpenOut
		c.Meanwhile = func() {
			c.Meanwhile = nil
			c.SetLocal(faster)
			second, _ = f.open(x.NodeId, os.O_RDONLY)
			c.SetLocal(true)
		}
		first, st := f.open(x.NodeId, os.O_RDONLY)
		if st != gofuse.OK || first.BackingID != second.BackingID || (first.BackingID != 0) != faster || first.OpenFlags != second.OpenFlags {
			t.Errorf("%v: %+v, then %+v", st, second, first)
		}
		f.close(second)
		if want := map[bool]int{true: 1}[faster]; len(k.registered) != want || c.Descriptors.Load() != int64(want) {
			t.Errorf("%d backing files, %d descriptors, want %d", len(k.registered), c.Descriptors.Load(), want)
		}
		f.close(first)
		if len(k.registered) != 0 || c.Descriptors.Load() != 0 {
			t.Errorf("%d backing files, %d descriptors are left", len(k.registered), c.Descriptors.Load())
		}
	}
}

// TestKernelThatRefuses says why once, and asks no more.
func TestKernelThatRefuses(t *testing.T) {
	for errno, want := range map[syscall.Errno]string{
		unix.EPERM: "CAP_SYS_ADMIN", unix.EOPNOTSUPP: "this kernel has no FUSE passthrough", unix.ELOOP: "stacked",
	} {
		c := fusetest.NewLocalClient(t)
		c.Put("/x", 1<<20, "v1")
		f := newRig(t, c)
		k := &fakeBacker{errno: errno}
		f.withBacker(k)
		x, _ := f.lookup(t, kernel.RootID, "x")
		for range 3 {
			o, st := f.open(x.NodeId, os.O_RDONLY)
			if st != gofuse.OK || o.BackingID != 0 || o.OpenFlags&gofuse.FOPEN_PASSTHROUGH != 0 {
				t.Fatal(st, o)
			}
			f.close(o)
		}
		if k.tried != 1 || c.Descriptors.Load() != 0 {
			t.Errorf("%v: tried %d times, %d descriptors are left", errno, k.tried, c.Descriptors.Load())
		}
		if s := f.logged.String(); strings.Count(s, "\n") != 1 || !strings.Contains(s, want) {
			t.Errorf("%v: the log says %q", errno, s)
		}
	}
}

// TestSilentWorker delays one open in a while, not each.
func TestSilentWorker(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := fusetest.NewClient(time.Hour)
		c.Local, c.Silent = dir, true
		c.Put("/x", 1<<20, "v1")
		f := newRig(t, c)
		k := &fakeBacker{}
		f.withBacker(k)
		x, _ := f.lookup(t, kernel.RootID, "x")
		began := time.Now()
		for range 5 {
			o, st := f.open(x.NodeId, os.O_RDONLY)
			if st != gofuse.OK || o.BackingID != 0 {
				t.Fatal(st, o)
			}
			f.close(o)
		}
		if n, took := c.Asked.Load(), time.Since(began); n != 1 || took != fusetest.Silence {
			t.Errorf("asked %d times, opened after %v", n, took)
		}
		c.Silent = false
		time.Sleep(openfile.DescriptorPause)
		o, st := f.open(x.NodeId, os.O_RDONLY)
		if st != gofuse.OK || o.BackingID == 0 {
			t.Error("no passthrough when the worker answers again: ", st, o)
		}
		f.close(o)
	})
}

// TestReadsBesideSilentWorker delays one read in a while, not the first of
// each file: others may serve them.
func TestReadsBesideSilentWorker(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := fusetest.NewClient(time.Hour)
		c.Local, c.Silent = dir, true
		f := newRig(t, c)
		names := []string{"x0", "x1", "x2", "x3", "x4"}
		for _, name := range names { // a listing ahead is to find all of them
			c.Put("/"+name, 1<<20, "v1")
		}
		began := time.Now()
		buf := make([]byte, 4096)
		for _, name := range names {
			x, _ := f.lookup(t, kernel.RootID, name)
			o, _ := f.open(x.NodeId, os.O_RDONLY)
			res, st := f.raw.Read(nil, &gofuse.ReadIn{Fh: o.Fh, Size: 4096}, buf)
			if st != gofuse.OK || res.Size() != 4096 {
				t.Fatal(st)
			}
			res.Done()
			f.close(o)
		}
		if n, took := c.Asked.Load(), time.Since(began); n != 1 || took != fusetest.Silence {
			t.Errorf("asked %d times, read after %v", n, took)
		}
	})
}

// TestKernelThatRefusesLater leaves what it took before as it is.
func TestKernelThatRefusesLater(t *testing.T) {
	c := fusetest.NewLocalClient(t)
	c.Put("/x", 1<<20, "v1")
	c.Put("/y", 1<<20, "v1")
	f := newRig(t, c)
	k := &fakeBacker{}
	f.withBacker(k)
	x, _ := f.lookup(t, kernel.RootID, "x")
	y, _ := f.lookup(t, kernel.RootID, "y")
	first, _ := f.open(x.NodeId, os.O_RDONLY)
	k.errno = unix.ELOOP
	refused, _ := f.open(y.NodeId, os.O_RDONLY)
	second, _ := f.open(x.NodeId, os.O_RDONLY)
	if first.BackingID == 0 || refused.BackingID != 0 || second.BackingID != first.BackingID || second.OpenFlags != first.OpenFlags {
		t.Error(first, refused, second)
	}
	for _, o := range []gofuse.OpenOut{first, refused, second} {
		f.close(o)
	}
	last, _ := f.open(x.NodeId, os.O_RDONLY)
	if f.close(last); last.BackingID != 0 || len(k.registered) != 0 || c.Descriptors.Load() != 0 {
		t.Error(last, len(k.registered), c.Descriptors.Load())
	}
}

// TestLateOpensOfAReplacedNode are served in the node's mode.
func TestLateOpensOfAReplacedNode(t *testing.T) {
	c := fusetest.NewLocalClient(t)
	c.Put("/d/x", 1<<20, "v1")
	f := newRig(t, c)
	k := &fakeBacker{}
	f.withBacker(k)
	c.SetLocal(false)
	d, _ := f.lookup(t, kernel.RootID, "d")
	x, _ := f.lookup(t, d.NodeId, "x")
	first, _ := f.open(x.NodeId, os.O_RDONLY)
	c.SetLocal(true)
	n := f.table.get(x.NodeId)
	n.opening.asked = time.Time{} // the time passes
	second, _ := f.open(x.NodeId, os.O_RDONLY)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	select {
	case n := <-f.opens.relookups:
		f.opens.replace(n)
	default:
		t.Fatal("no notice")
	}
	f.opens.run(ctx)
	if len(k.notified) != 1 || k.notified[0] != fmt.Sprint(d.NodeId, "x") {
		t.Errorf("the kernel was told of %q", k.notified)
	}
	late, st := f.open(x.NodeId, os.O_RDONLY)
	if st != gofuse.OK || first.BackingID != 0 || second.BackingID != 0 || late.BackingID != 0 {
		t.Fatal("not in the node's mode: ", st, first, second, late)
	}
	fresh, _ := f.lookup(t, d.NodeId, "x")
	if fresh.NodeId == x.NodeId || fresh.Ino != x.Ino {
		t.Fatal("the name stands for the same node, or for another inode number")
	}
	passed, st := f.open(fresh.NodeId, os.O_RDONLY)
	if st != gofuse.OK || passed.BackingID == 0 {
		t.Fatal("no passthrough: ", st)
	}
	// The answer about the name is no longer fresh: the old node is still of
	// the path's version.
	f.Entries.Drop("/d/x")
	again, st := f.open(x.NodeId, os.O_RDONLY)
	if st != gofuse.OK || again.BackingID != 0 {
		t.Error(st, again)
	}
	// With another version it is not.
	c.Put("/d/x", 2<<20, "v2")
	f.Entries.Drop("/d/x")
	if _, st := f.open(x.NodeId, os.O_RDONLY); st != gofuse.Status(unix.ESTALE) {
		t.Error(st)
	}
	for _, o := range []gofuse.OpenOut{first, second, late, passed, again} {
		f.close(o)
	}
	if len(k.registered) != 0 || c.Descriptors.Load() != 0 {
		t.Errorf("%d backing files and %d descriptors are left", len(k.registered), c.Descriptors.Load())
	}
}

// TestOpenFillsSmallFiles: an OPEN has a file that is not cached fetched for its
// local file; questions for other causes than an OPEN do not.
func TestOpenFillsSmallFiles(t *testing.T) {
	c := fusetest.NewLocalClient(t)
	c.Put("/x", 1000, "v1")
	f := newRig(t, c)
	k := &fakeBacker{}
	f.withBacker(k)
	c.SetLocal(false)
	x, _ := f.lookup(t, kernel.RootID, "x")
	first, _ := f.open(x.NodeId, os.O_RDONLY)
	if c.Asked.Load() != 1 || c.Filled.Load() != 1 {
		t.Fatalf("%d questions, %d of them to fetch it", c.Asked.Load(), c.Filled.Load())
	}
	n := f.table.get(x.NodeId)
	s := f.table.shardOf(n)
	s.mu.Lock()
	n.opening.asked = time.Time{} // long ago
	s.mu.Unlock()
	second, _ := f.open(x.NodeId, os.O_RDONLY)
	if c.Asked.Load() != 2 || c.Filled.Load() != 1 {
		t.Errorf("%d questions, %d of them to fetch it", c.Asked.Load(), c.Filled.Load())
	}
	f.close(first)
	f.close(second)
}
