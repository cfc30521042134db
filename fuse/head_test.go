package fuse

import (
	"bytes"
	"os"
	"testing"
	"testing/synctest"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/internal/errs"
)

// TestFirstOpenReads: what the first open of a version reads is what the READs behind it
// would have, and the next opens read nothing.
func TestFirstOpenReads(t *testing.T) {
	c := newFake(time.Hour)
	c.put("/x", 100_000, "v1")
	c.put("/long", 10*headMost, "v1")
	f := newTestFsys(t, c)
	x, _ := f.lookup(t, rootID, "x")
	o, _ := f.open(x.NodeId, os.O_RDONLY)
	if c.asks.Load() != 100_000 || f.heads.inUse.Load() != 128<<10 {
		t.Errorf("%d bytes are read, %d kept", c.asks.Load(), f.heads.inUse.Load())
	}
	buf := make([]byte, 64<<10)
	for _, off := range []uint64{0, 64 << 10} {
		res, st := f.Read(nil, &gofuse.ReadIn{Fh: o.Fh, Offset: off, Size: 64 << 10}, buf)
		if st != gofuse.OK || !bytes.Equal(res.(*dataReply).data[0], c.bytesOf("/x")[off:min(off+64<<10, 100_000)]) {
			t.Error("other bytes ", st)
		}
		if copied := &res.(*dataReply).data[0][0] == &buf[0]; copied != (off == 0) || f.heads.inUse.Load() == 0 {
			t.Errorf("at %d: copied: %v; %d bytes are kept for the reply", off, copied, f.heads.inUse.Load())
		}
		res.Done()
	}
	f.close(o)
	o, _ = f.open(x.NodeId, os.O_RDONLY)
	f.close(o)
	if c.reads.Load() != 1 || f.heads.inUse.Load() != 0 {
		t.Errorf("%d reads, %d bytes are kept", c.reads.Load(), f.heads.inUse.Load())
	}

	long, _ := f.lookup(t, rootID, "long")
	o, _ = f.open(long.NodeId, os.O_RDONLY)
	if c.asks.Load() != 100_001 {
		t.Errorf("%d bytes of a long file are read", c.asks.Load()-100_000)
	}
	f.close(o) // also where no READ came
	if f.heads.inUse.Load() != 0 {
		t.Errorf("%d bytes are kept", f.heads.inUse.Load())
	}
}

// TestFirstOpenDuringOutage succeeds: the reads tell what is wrong.
func TestFirstOpenDuringOutage(t *testing.T) { synctest.Test(t, firstOpenDuringOutage) }

func firstOpenDuringOutage(t *testing.T) {
	c := newFake(time.Hour)
	c.put("/x", 100, "v1")
	c.stall = make(chan struct{})
	f := newTestFsys(t, c)
	x, _ := f.lookup(t, rootID, "x")
	began := time.Now()
	o, st := f.open(x.NodeId, os.O_RDONLY)
	if st != gofuse.OK || time.Since(began) != headTimeout || f.heads.inUse.Load() != 0 {
		t.Errorf("%v after %v, %d bytes are kept", st, time.Since(began), f.heads.inUse.Load())
	}
	close(c.stall)
	if _, st := f.Read(nil, &gofuse.ReadIn{Fh: o.Fh, Size: 100}, make([]byte, 100)); st != gofuse.OK {
		t.Error(st)
	}
	c.lose(c.entries["/x"].FileID)
	if _, st := f.Read(nil, &gofuse.ReadIn{Fh: o.Fh, Size: 100}, make([]byte, 100)); st != gofuse.Status(Errno(errs.Stale)) {
		t.Error(st)
	}
	f.close(o)
}
