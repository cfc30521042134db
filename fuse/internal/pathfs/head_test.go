package pathfs

import (
	"bytes"
	"os"
	"testing"
	"testing/synctest"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/fusetest"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/internal/errs"
)

// TestFirstOpenReads: what the first open of a version reads is what the READs behind it
// would have, and the next opens read nothing.
func TestFirstOpenReads(t *testing.T) {
	c := fusetest.NewClient(time.Hour)
	c.Put("/x", 100_000, "v1")
	c.Put("/long", 10*openfile.MaxHead, "v1")
	f := newRig(t, c)
	x, _ := f.lookup(t, kernel.RootID, "x")
	o, _ := f.open(x.NodeId, os.O_RDONLY)
	if c.BytesAsked.Load() != 100_000 {
		t.Errorf("%d bytes are read", c.BytesAsked.Load())
	}
	buf := make([]byte, 64<<10)
	for _, off := range []uint64{0, 64 << 10} {
		res, st := f.raw.Read(nil, &gofuse.ReadIn{Fh: o.Fh, Offset: off, Size: 64 << 10}, buf)
		if st != gofuse.OK {
			t.Fatal(st)
		}
		if b, st := res.Bytes(buf); !bytes.Equal(b, c.BytesOf("/x")[off:min(off+64<<10, 100_000)]) {
			t.Error("other bytes ", st)
		}
		res.Done()
	}
	f.close(o)
	o, _ = f.open(x.NodeId, os.O_RDONLY)
	f.close(o)
	if c.Reads.Load() != 1 {
		t.Errorf("%d reads", c.Reads.Load())
	}

	long, _ := f.lookup(t, kernel.RootID, "long")
	o, _ = f.open(long.NodeId, os.O_RDONLY)
	if c.BytesAsked.Load() != 100_001 {
		t.Errorf("%d bytes of a long file are read", c.BytesAsked.Load()-100_000)
	}
	f.close(o)
}

// TestFirstOpenDuringOutage succeeds: the reads tell what is wrong.
func TestFirstOpenDuringOutage(t *testing.T) { synctest.Test(t, firstOpenDuringOutage) }

func firstOpenDuringOutage(t *testing.T) {
	c := fusetest.NewClient(time.Hour)
	c.Put("/x", 100, "v1")
	c.Stall = make(chan struct{})
	f := newRig(t, c)
	x, _ := f.lookup(t, kernel.RootID, "x")
	began := time.Now()
	o, st := f.open(x.NodeId, os.O_RDONLY)
	if st != gofuse.OK || time.Since(began) != openfile.HeadTimeout {
		t.Errorf("%v after %v", st, time.Since(began))
	}
	close(c.Stall)
	if _, st := f.raw.Read(nil, &gofuse.ReadIn{Fh: o.Fh, Size: 100}, make([]byte, 100)); st != gofuse.OK {
		t.Error(st)
	}
	c.Lose(c.Entries["/x"].FileID)
	if _, st := f.raw.Read(nil, &gofuse.ReadIn{Fh: o.Fh, Size: 100}, make([]byte, 100)); st != gofuse.Status(kernel.Errno(errs.Stale)) {
		t.Error(st)
	}
	f.close(o)
}
