package pathfs

import (
	"bytes"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/fuse/internal/fusetest"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/internal/testmode"
)

// contextAllocs is what the context of a request costs.
const contextAllocs = 3

// TestFillingFileThatCannotBeSpliced is copied when go-fuse finds that out.
func TestFillingFileThatCannotBeSpliced(t *testing.T) {
	c := fusetest.NewFillingClient(t, 1<<20, os.O_RDONLY)
	f := newRig(t, c)
	f.Files.Spliced = openfile.Span{From: 0, To: kernel.MaxRead}
	x, _ := f.lookup(t, kernel.RootID, "x")
	o, _ := f.open(x.NodeId, os.O_RDONLY)
	buf := make([]byte, 128<<10)
	res, st := f.raw.Read(nil, &gofuse.ReadIn{Fh: o.Fh, Size: 128 << 10, Offset: 4096}, buf)
	if st != gofuse.OK {
		t.Fatal(st)
	}
	pipe, ok := pipeOf(res)
	if !ok {
		t.Fatalf("%T", res)
	}
	if n, err := unix.Read(pipe, buf); err != nil || n != len(buf) { // go-fuse throws away what it cannot splice
		t.Fatal(n, err)
	}
	if c.Lent.Load() == 0 {
		t.Error("the local file is not in use any more")
	}
	if b, st := res.Bytes(buf); st != gofuse.OK || !bytes.Equal(b, c.BytesOf("/x")[4096:][:len(buf)]) {
		t.Error("other bytes ", st)
	}
	res.Done()
	f.Files.Close()
}

// TestReadsInPlaceAllocateNothing in the mount itself.
func TestReadsInPlaceAllocateNothing(t *testing.T) {
	c := fusetest.NewFillingClient(t, 1<<20, os.O_RDONLY)
	f := newRig(t, c)
	f.Files.Spliced = openfile.Span{From: 0, To: kernel.MaxRead}
	x, _ := f.lookup(t, kernel.RootID, "x")
	o, _ := f.open(x.NodeId, os.O_RDONLY)
	wantNoAllocations(t, f, o.Fh)
}

// TestReadsAllocateNothing is about what a READ costs in the mount itself.
// The race detector makes pools forget some of what they are given.
func TestReadsAllocateNothing(t *testing.T) {
	for _, tc := range []struct {
		name    string
		local   bool
		spliced openfile.Span
	}{
		{"client", false, openfile.Span{From: openfile.MinSpliced, To: kernel.MaxRead}},
		{"pread", true, openfile.Span{From: 1, To: 0}},
		{"splice", true, openfile.Span{From: 0, To: kernel.MaxRead}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := fusetest.NewClient(time.Hour)
			c.Put("/x", 1<<20, "v1")
			if tc.local {
				c.Local = t.TempDir()
			}
			f := newRig(t, c)
			f.Files.Spliced = tc.spliced
			x, _ := f.lookup(t, kernel.RootID, "x")
			o, _ := f.open(x.NodeId, os.O_RDONLY)
			f.dropHead(o)
			before := c.Reads.Load()
			wantNoAllocations(t, f, o.Fh)
			if through := c.Reads.Load() > before; through == tc.local {
				t.Errorf("read through the client: %v", through)
			}
			f.raw.Release(nil, &gofuse.ReleaseIn{Fh: o.Fh})
			if n := c.Descriptors.Load(); n != 0 {
				t.Errorf("%d descriptors are left open", n)
			}
		})
	}
}

// TestLocalFileThatFailed is not tried again by who has the file open.
func TestLocalFileThatFailed(t *testing.T) {
	for _, spliced := range []openfile.Span{{From: 0, To: kernel.MaxRead}, {From: 1, To: 0}} {
		c := fusetest.NewClient(time.Hour)
		c.Put("/x", 1<<20, "v1")
		c.Local, c.LocalFlags = t.TempDir(), os.O_WRONLY
		f := newRig(t, c)
		f.Files.Spliced = spliced
		x, _ := f.lookup(t, kernel.RootID, "x")
		o, _ := f.open(x.NodeId, os.O_RDONLY)
		buf := make([]byte, 4096)
		for i := range 3 {
			res, st := f.raw.Read(nil, &gofuse.ReadIn{Fh: o.Fh, Size: 4096}, buf)
			if st != gofuse.OK {
				t.Fatal(st)
			}
			if b, st := res.Bytes(buf); st != gofuse.OK || !bytes.Equal(b, c.BytesOf("/x")[:4096]) { // as when splicing fails
				t.Error("other bytes ", st)
			}
			res.Done()
			if c.Descriptors.Load() != 1 || c.Asked.Load() != 1 || c.Reads.Load() != int64(i+1) {
				t.Errorf("read %d: the local file is still read", i)
			}
		}
	}
}

// TestFileThatBecomesLocal is read through the client first, and from its
// local file when there is one, by the same descriptor.
func TestFileThatBecomesLocal(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := fusetest.NewClient(time.Hour)
		c.Put("/x", 1<<20, "v1")
		c.Local, c.NoLocal = dir, errors.New("not complete")
		f := newRig(t, c)
		x, _ := f.lookup(t, kernel.RootID, "x")
		o, _ := f.open(x.NodeId, os.O_RDONLY)
		f.dropHead(o)
		read := func() (through int64) {
			t.Helper()
			before, buf := c.Reads.Load(), make([]byte, 4096)
			res, st := f.raw.Read(nil, &gofuse.ReadIn{Fh: o.Fh, Size: 4096, Offset: 8192}, buf)
			if st != gofuse.OK {
				t.Fatal(st)
			}
			if b, st := res.Bytes(buf); st != gofuse.OK || !bytes.Equal(b, c.BytesOf("/x")[8192:][:4096]) {
				t.Fatal("other bytes ", st)
			}
			res.Done()
			return c.Reads.Load() - before
		}
		if n := read() + read(); n != 2 || c.Asked.Load() != 1 {
			t.Errorf("%d of 2 reads went through the client, %d questions for a descriptor", n, c.Asked.Load())
		}
		c.Mu.Lock()
		c.NoLocal = nil
		c.Mu.Unlock()
		time.Sleep(openfile.LocalRetry)
		if n := read(); n != 0 || c.Descriptors.Load() != 1 {
			t.Error("the local file is not read")
		}
		f.raw.Release(nil, &gofuse.ReleaseIn{Fh: o.Fh})
		if n := c.Descriptors.Load(); n != 0 {
			t.Errorf("%d descriptors are left open", n)
		}
	})
}

// wantNoAllocations reads from an open file, as the kernel does, and allows no others.
func wantNoAllocations(t *testing.T, f *rig, fh uint64) {
	t.Helper()
	in, buf := &gofuse.ReadIn{Fh: fh, Size: 4096}, make([]byte, 4096)
	n := testing.AllocsPerRun(500, func() {
		res, st := f.raw.Read(nil, in, buf)
		if st != gofuse.OK || res.Size() != 4096 {
			t.Fatal(st)
		}
		if pipe, ok := pipeOf(res); ok {
			if n, err := unix.Read(pipe, buf); n != 4096 {
				t.Fatal(n, err)
			}
		}
		res.Done()
	})
	t.Cleanup(f.Files.Close)
	if n > contextAllocs && !testmode.Race {
		t.Errorf("%v allocations for each READ", n)
	}
}

// pipeOf returns where go-fuse would splice a result from.
func pipeOf(res gofuse.ReadResult) (fd int, spliced bool) {
	p, ok := res.(interface{ Stateful() (uintptr, int) })
	if !ok {
		return 0, false
	}
	pipe, _ := p.Stateful()
	return int(pipe), true
}
