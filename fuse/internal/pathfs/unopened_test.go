package pathfs

import (
	"bytes"
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/fuse/internal/fusetest"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

// unopenedRead is a READ of a node that was not opened.
type unopenedRead struct {
	status gofuse.Status
	bytes  []byte
}

// newUnopenedRig is newRig of a mount in no-open mode.
func newUnopenedRig(t *testing.T, c cluster) *rig {
	t.Helper()
	f := newRig(t, c)
	f.NoOpen, f.unopened, f.table.fixed = true, newUnopened(), true
	return f
}

// readNode reads n bytes at the start of a node that was not opened, and does
// with the answer what the kernel does.
func (f *rig) readNode(t testing.TB, node uint64, n int) gofuse.Status {
	t.Helper()
	buf := make([]byte, n)
	in := &gofuse.ReadIn{NodeId: node, Size: uint32(n)}
	res, st := f.raw.Read(nil, in, buf)
	if st != gofuse.OK {
		return st
	}
	if pipe, ok := pipeOf(res); ok {
		if got, err := unix.Read(pipe, buf); got != res.Size() {
			t.Error(got, err)
		}
	}
	res.Done()
	return st
}

// A READ of a node whose path has another version by now is ESTALE, also when
// its file is there; a READ under way ends by its own file.
func TestUnopenedIsSuperseded(t *testing.T) {
	c := fusetest.NewClient(time.Hour)
	c.Put("/x", 100_000, "v1")
	c.Local = t.TempDir()
	f := newUnopenedRig(t, c)
	x, _ := f.lookup(t, kernel.RootID, "x")
	if st := f.readNode(t, x.NodeId, 4096); st != gofuse.OK {
		t.Fatal(st)
	}
	o := f.unopened.use(x.NodeId) // a READ under way
	c.Put("/x", 50_000, "v2")
	f.Entries.Drop("/x")
	if y, _ := f.lookup(t, kernel.RootID, "x"); y.NodeId == x.NodeId {
		t.Fatal("the new version has the old node")
	}
	if st := f.readNode(t, x.NodeId, 4096); st != gofuse.Status(syscall.ESTALE) {
		t.Error(st)
	}
	if n := c.Descriptors.Load(); n != 1 {
		t.Errorf("%d descriptors are open while one is in use", n)
	}
	o.Done()
	if n := c.Descriptors.Load(); n != 0 || f.unopened.len() != 0 {
		t.Errorf("%d descriptors are left open, %d files kept", n, f.unopened.len())
	}
	if st := f.readNode(t, 4711<<tableShardBits, 4096); st != gofuse.Status(syscall.ESTALE) {
		t.Error(st)
	}
	if st := f.readNode(t, kernel.RootID, 4096); st != gofuse.EISDIR {
		t.Error(st)
	}
	if out, st := f.open(x.NodeId, os.O_RDONLY); st != gofuse.ENOSYS {
		t.Error(out, st)
	}
	if st := f.raw.Flush(nil, &gofuse.FlushIn{}); st != gofuse.ENOSYS {
		t.Error(st)
	}
}

// What the kernel has of a file is read on without a master, also when the object is gone:
// before each read the kernel may ask for the attributes.
func TestNoOpenOfDeletedObject(t *testing.T) {
	c := fusetest.NewClient(20 * time.Millisecond)
	c.Put("/x", 100_000, "v1")
	f := newUnopenedRig(t, c)
	x, _ := f.lookup(t, kernel.RootID, "x")
	if r := <-f.beginRead(x.NodeId); r.status != gofuse.OK {
		t.Fatal(r.status)
	}
	c.Remove("/x")
	f.Entries.Drop("/x")
	asked := c.Stats.Load()
	var attr gofuse.AttrOut
	st := f.raw.GetAttr(nil, &gofuse.GetAttrIn{NodeId: x.NodeId}, &attr)
	if st != gofuse.OK || attr.Size != 100_000 || attr.Timeout() < time.Minute || c.Stats.Load() != asked {
		t.Errorf("%v: %d bytes, valid for %v; a master was asked %d times", st, attr.Size, attr.Timeout(), c.Stats.Load()-asked)
	}
	if y, _ := f.lookup(t, kernel.RootID, "x"); y.NodeId != 0 {
		t.Error("the name is still there")
	}
	f.closeUnopened(f.unopened.idle(time.Now())...)
}

// beginRead reads the start of a node through the client.
func (f *rig) beginRead(node uint64) <-chan unopenedRead {
	done := make(chan unopenedRead, 1)
	go func() {
		buf := make([]byte, 4096)
		res, st := f.raw.Read(nil, &gofuse.ReadIn{NodeId: node, Size: 4096}, buf)
		if st != gofuse.OK {
			done <- unopenedRead{status: st}
			return
		}
		b, st := res.Bytes(buf)
		done <- unopenedRead{st, bytes.Clone(b)}
		res.Done()
	}()
	return done
}

// An object is replaced while its first READ is under way. The kernel gets bytes of the
// old version by that, so the node stays at it, and the new one has another.
func TestUnopenedStaysWhileItIsRead(t *testing.T) {
	c := fusetest.NewClient(time.Hour)
	c.Put("/x", 100_000, "v1")
	stall := make(chan struct{})
	c.Stall = stall
	f := newUnopenedRig(t, c)
	x, _ := f.lookup(t, kernel.RootID, "x")
	v1 := c.BytesOf("/x")[:4096]
	read := f.beginRead(x.NodeId)
	must.Eventually(t, "the first READ", func() bool { return c.Reads.Load() == 1 })
	c.Put("/x", 50_000, "v2")
	f.Entries.Drop("/x")
	var attr gofuse.AttrOut
	if st := f.raw.GetAttr(nil, &gofuse.GetAttrIn{NodeId: x.NodeId}, &attr); st != gofuse.OK || attr.Size != 100_000 {
		t.Errorf("%v: the node has %d bytes while it is read", st, attr.Size)
	}
	y, _ := f.lookup(t, kernel.RootID, "x")
	if y.NodeId == x.NodeId || y.Size != 50_000 {
		t.Errorf("the new version has node %d and %d bytes, the old one node %d", y.NodeId, y.Size, x.NodeId)
	}
	close(stall)
	if r := <-read; r.status != gofuse.OK || !bytes.Equal(r.bytes, v1) {
		t.Errorf("%v: not the bytes of the old version", r.status)
	}
	if r := <-f.beginRead(x.NodeId); r.status != gofuse.Status(syscall.ESTALE) {
		t.Errorf("%v for who reads the old version on", r.status)
	}
	if r := <-f.beginRead(y.NodeId); r.status != gofuse.OK || !bytes.Equal(r.bytes, c.BytesOf("/x")[:4096]) {
		t.Errorf("%v: not the bytes of the new version", r.status)
	}
	f.closeUnopened(f.unopened.idle(time.Now())...)
}

// Of two first READs one finds its version gone. It must not take the next version before
// the other has ended: they get one version, or ESTALE.
func TestUnopenedFirstReadsAgree(t *testing.T) {
	for _, gone := range []bool{false, true} { // for the other, too
		t.Run(fmt.Sprintf("gone for both %v", gone), func(t *testing.T) {
			c := fusetest.NewClient(time.Hour)
			c.Put("/x", 100_000, "v1")
			stall, began := make(chan struct{}), make(chan struct{}, 9)
			if gone { // it asks for the bytes when they are
				c.Meanwhile = func() { began <- struct{}{}; <-stall }
			} else {
				c.Stall = stall
			}
			f := newUnopenedRig(t, c)
			x, _ := f.lookup(t, kernel.RootID, "x")
			n, v1 := f.table.get(x.NodeId), c.BytesOf("/x")[:4096]
			slow := f.beginRead(x.NodeId)
			if gone {
				<-began
			} else {
				must.Eventually(t, "the first READ", func() bool { return c.Reads.Load() == 1 })
			}
			c.Mu.Lock()
			c.Stall = nil // for others
			c.Gone[c.Entries["/x"].FileID] = true
			c.Mu.Unlock()
			c.Put("/x", 200_000, "v2")
			fast := f.beginRead(x.NodeId)
			must.Eventually(t, "the READ that finds it gone", func() bool { return n.superseded.Load() || len(fast) > 0 })
			close(stall)
			a, b := <-slow, <-fast
			if gone {
				v2 := c.BytesOf("/x")[:4096]
				if a.status != gofuse.OK || b.status != gofuse.OK || !bytes.Equal(a.bytes, v2) || !bytes.Equal(b.bytes, v2) {
					t.Errorf("%v and %v: not both have the new version", a.status, b.status)
				}
			} else if a.status != gofuse.OK || !bytes.Equal(a.bytes, v1) || b.status != gofuse.Status(syscall.ESTALE) {
				t.Errorf("%v and %v: they have two versions", a.status, b.status)
			}
			f.closeUnopened(f.unopened.idle(time.Now())...)
		})
	}
}

// What is kept is bounded, and what nobody reads is closed after a while.
func TestUnopenedIsBounded(t *testing.T) {
	c := fusetest.NewClient(time.Hour)
	c.Local = t.TempDir()
	f := newUnopenedRig(t, c)
	const files = 3 * maxUnopened
	for i := range files { // a listing ahead is to find all of them
		c.Put("/"+fmt.Sprint(i), 1, "v1")
	}
	began := time.Now()
	for i := range files {
		x, _ := f.lookup(t, kernel.RootID, fmt.Sprint(i))
		if st := f.readNode(t, x.NodeId, 1); st != gofuse.OK {
			t.Fatal(st)
		}
		if n := c.Descriptors.Load(); n > maxUnopened {
			t.Fatalf("%d descriptors are open", n)
		}
	}
	if n := f.unopened.len(); n > maxUnopened || n < maxUnopened/2 {
		t.Errorf("%d files are kept", n)
	}
	if all := f.unopened.idle(began); len(all) != 0 {
		t.Errorf("%d files are closed that were read a moment ago", len(all))
	}
	kept := c.Descriptors.Load()
	f.closeUnopened(f.unopened.idle(time.Now())...)
	if n := c.Descriptors.Load(); n != 0 || kept == 0 || f.unopened.len() != 0 {
		t.Errorf("of %d descriptors %d are left, %d files kept", kept, n, f.unopened.len())
	}
}

// A READ of a node whose file is kept allocates nothing but its context.
func TestUnopenedReadsAllocateNothing(t *testing.T) {
	c := fusetest.NewClient(time.Hour)
	c.Put("/x", 1<<20, "v1")
	c.Local = t.TempDir()
	f := newUnopenedRig(t, c)
	f.Files.Spliced = openfile.Span{From: 1, To: 0}
	x, _ := f.lookup(t, kernel.RootID, "x")
	buf := make([]byte, 4096)
	in := &gofuse.ReadIn{NodeId: x.NodeId, Size: 4096}
	n := testing.AllocsPerRun(500, func() {
		res, st := f.raw.Read(nil, in, buf)
		if st != gofuse.OK {
			t.Fatal(st)
		}
		res.Done()
	})
	if n > contextAllocs && !testmode.Race {
		t.Errorf("%v allocations for each READ", n)
	}
	f.closeUnopened(f.unopened.idle(time.Now())...)
}

// Two READs that come first at the same time: one's file serves both.
func TestUnopenedTwice(t *testing.T) {
	u := newUnopened()
	n := &node{id: 64, fileID: block.FileID{1}}
	a, b := &nodeFile{openFile: &openFile{node: n}}, &nodeFile{openFile: &openFile{node: n}}
	if o, out := u.add(a); o != a || len(out) != 0 {
		t.Fatal(o, out)
	}
	if o, out := u.add(b); o != a || len(out) != 1 || out[0] != b {
		t.Fatal(o, out)
	}
	if u.drop(n.id) != nil || u.release(a) != nil {
		t.Error("it is closed while it is read")
	}
	if u.release(a) != a {
		t.Error("nobody closes it")
	}
}
