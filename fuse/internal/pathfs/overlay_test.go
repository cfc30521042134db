package pathfs

import (
	"os"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/fusetest"
	"millrace/fuse/internal/kernel"
)

// TestNodesThatOverlaysRefuse: a node counts as refused when the kernel gave it back.
func TestNodesThatOverlaysRefuse(t *testing.T) {
	var o overlays
	o.takeBack(5)
	o.give(1, "/x", 5)
	o.give(1, "/y", 6)
	if o.refused(1, "/x") != 0 {
		t.Error("it was taken")
	}
	o.takeBack(5)
	if o.refused(1, "/x") != 5 || o.refused(1, "/y") != 0 || o.refused(2, "/x") != 0 {
		t.Error("it was not refused by who was given it alone")
	}
	for i := range uint32(3 * maxCallers) {
		o.give(i, "/z", 7)
	}
	if n := len(o.given); n > maxCallers {
		t.Errorf("%d are remembered", n)
	}
}

// TestOpenWithoutAName opens a node that others have open at a version of which not all
// is here: it shows the new one from then on, and the others read no more.
func TestOpenWithoutAName(t *testing.T) {
	c := fusetest.NewClient(time.Hour)
	c.Put("/x", 2<<20, "v1")
	f := newRig(t, c)
	x, _ := f.lookup(t, kernel.RootID, "x")
	old, _ := f.open(x.NodeId, os.O_RDONLY)
	c.Put("/x", 10, "v2")
	f.Entries.Drop("/x")
	if _, st := f.open(x.NodeId, os.O_RDONLY); st != kernel.Retry {
		t.Fatal("the kernel is not to look the name up again: ", st)
	}
	fresh, st := f.open(x.NodeId, os.O_RDONLY)
	if st != gofuse.OK || fresh.OpenFlags != gofuse.FOPEN_DIRECT_IO|gofuse.FOPEN_NOFLUSH {
		t.Fatalf("%v, flags %#x", st, fresh.OpenFlags)
	}
	buf := make([]byte, 4096)
	if _, st := f.raw.Read(nil, &gofuse.ReadIn{Fh: old.Fh, Size: 4096}, buf); st != kernel.Retry {
		t.Error("the old version is read: ", st)
	}
	res, st := f.raw.Read(nil, &gofuse.ReadIn{Fh: fresh.Fh, Size: 4096}, buf)
	if st != gofuse.OK || res.Size() != 10 {
		t.Error("the new version is not read: ", st)
	}
	var attr gofuse.AttrOut
	in := &gofuse.GetAttrIn{NodeId: x.NodeId}
	if st := f.raw.GetAttr(nil, in, &attr); st != gofuse.OK || attr.Size != 10 || attr.Timeout() != 0 {
		t.Errorf("%v: %d bytes, valid for %v", st, attr.Size, attr.Timeout())
	}
	in.Flags_, in.Fh_ = gofuse.FUSE_GETATTR_FH, old.Fh
	if st := f.raw.GetAttr(nil, in, &attr); st != kernel.Retry {
		t.Error("who has the old version is not told: ", st)
	}
	f.close(old)
	f.close(fresh)
	last, st := f.open(x.NodeId, os.O_RDONLY)
	if st != gofuse.OK || last.OpenFlags&gofuse.FOPEN_DIRECT_IO != 0 {
		t.Errorf("%v, flags %#x when nobody has the old version any more", st, last.OpenFlags)
	}
	f.close(last)
}
