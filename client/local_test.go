package client

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/blockio"
	"millrace/client/internal/shortcircuit"
	"millrace/client/internal/workertest"
	"millrace/internal/must"
)

// wantLoan reads from where the loan says that n bytes are.
func wantLoan(t *testing.T, l *Loan, want []byte) {
	t.Helper()
	if l == nil {
		t.Fatal("nothing was lent")
	}
	got := make([]byte, len(want))
	if n, err := unix.Pread(l.FD(), got, l.Offset()); err != nil || !bytes.Equal(got[:n], want) {
		t.Errorf("%d bytes, of %d, or others: %v", n, len(want), err)
	}
}

// Bytes of a file that is whole on this host are lent, from when its descriptor is
// there. Loans outlive the File and the Client.
func TestReadOrLend(t *testing.T) {
	cl, w := newLocalCluster(t)
	const length = 4*shortcircuit.MinLend + 77
	tk := cl.master.addFile("/a", "1", length, block.DefaultBlockSize, time.Time{})
	want := workertest.BytesOf(tk)
	c := cl.dial(t)
	f, err := c.Open(t.Context(), "/a")
	if err != nil {
		t.Fatal(err)
	}
	p := make([]byte, 3*shortcircuit.MinLend)
	n, l, err := f.ReadOrLend(t.Context(), p[:shortcircuit.MinLend], 5)
	if n != shortcircuit.MinLend || l != nil || err != nil || !bytes.Equal(p[:n], want[5:][:n]) {
		t.Fatalf("through the worker: %d bytes, %v, %v", n, l, err)
	}
	useLocal(t, f)
	reads := w.Reads.Load()
	clear(p)
	n, l, err = f.ReadOrLend(t.Context(), p, 5)
	if n != len(p) || err != nil || !bytes.Equal(p, make([]byte, len(p))) {
		t.Fatalf("%d bytes, %v", n, err)
	}
	wantLoan(t, l, want[5:][:n])
	n, atEnd, err := f.ReadOrLend(t.Context(), p, length-shortcircuit.MinLend)
	if n != shortcircuit.MinLend || !errors.Is(err, io.EOF) {
		t.Errorf("at the end: %d bytes, %v", n, err)
	}
	wantLoan(t, atEnd, want[length-shortcircuit.MinLend:])
	atEnd.Release()
	atEnd.Release() // does not end the other loan
	if atEnd.FD() != -1 {
		t.Error("a released loan has a descriptor")
	}
	if n, l, err := f.ReadOrLend(t.Context(), p[:shortcircuit.MinLend-1], 5); n != shortcircuit.MinLend-1 || l != nil || err != nil || !bytes.Equal(p[:n], want[5:][:n]) {
		t.Errorf("a short read: %d bytes, %v, %v", n, l, err)
	}
	for _, off := range []int64{-1, length} {
		if n, l, err := f.ReadOrLend(t.Context(), p, off); n != 0 || l != nil || err == nil {
			t.Errorf("at %d: %d bytes, %v, %v", off, n, l, err)
		}
	}
	if w.Reads.Load() != reads {
		t.Error("the worker was asked")
	}
	if err := errors.Join(f.Close(), c.Close()); err != nil {
		t.Fatal(err)
	}
	if _, l, err := f.ReadOrLend(t.Context(), p, 0); l != nil || err == nil {
		t.Error("a closed file lends")
	}
	wantLoan(t, l, want[5:][:len(p)])
	l.Release()
	// The worker, in this process too, closes its own behind the answer.
	must.Eventually(t, "no descriptor is open", func() bool { return filesOpen(t, filepath.Join(w.dir, tk.FileID.String())) == 0 })
}

// Bytes of a file that still fills are lent as well.
func TestReadOrLendFilling(t *testing.T) {
	cl, w := newFillingCluster(t)
	tk := cl.master.addFile("/a", "1", 2<<20, block.DefaultBlockSize, time.Time{})
	f := openFilling(t, cl.dial(t), "/a", workertest.BytesOf(tk))
	_, l, err := f.ReadOrLend(t.Context(), make([]byte, shortcircuit.MinLend), 12_345)
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	wantLoan(t, l, workertest.BytesOf(tk)[12_345:][:shortcircuit.MinLend])
	l.Release()
	// The worker, in this process too, closes its own behind the answer.
	must.Eventually(t, "no descriptor is open", func() bool { return filesOpen(t, w.name(tk)) == 0 })
}

// Who gets too little by a loan reads again: the bytes come from the worker, and the
// file that failed is not lent any more, but stays open for the loans that there are.
func TestLoanThatFails(t *testing.T) {
	cl, w := newLocalCluster(t)
	tk := cl.master.addFile("/a", "1", 1<<18, block.DefaultBlockSize, time.Time{})
	want := workertest.BytesOf(tk)
	f := openLocal(t, cl.dial(t), "/a")
	p := make([]byte, 1<<17)
	_, l, err := f.ReadOrLend(t.Context(), p, 1<<17)
	if err != nil || l == nil {
		t.Fatal(l, err)
	}
	defer l.Release()
	name := filepath.Join(w.dir, tk.FileID.String())
	if err := os.Truncate(name, 4096+1<<17); err != nil {
		t.Fatal(err)
	}
	if n, err := f.ReadAtContext(t.Context(), p, 1<<17); n != len(p) || err != nil || !bytes.Equal(p, want[1<<17:]) {
		t.Errorf("%d bytes, %v", n, err)
	}
	if _, again, err := f.ReadOrLend(t.Context(), p, 0); again != nil || err != nil || !bytes.Equal(p, want[:len(p)]) {
		t.Errorf("it is lent again: %v, %v", again, err)
	}
	if filesOpen(t, name) == 0 {
		t.Error("it was closed under a loan")
	}
}

// A descriptor of another version, or one that was given back, is not read from.
func TestUseDescriptorOfAnother(t *testing.T) {
	cl, w := newLocalCluster(t)
	a := cl.master.addFile("/a", "1", 1<<18, block.DefaultBlockSize, time.Time{})
	c := cl.dial(t)
	old := openLocal(t, c, "/a")
	cl.master.addFile("/b", "2", 1<<18, block.DefaultBlockSize, time.Time{})
	f, err := c.Open(t.Context(), "/b")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for _, back := range []bool{false, true} {
		of := f
		if !back {
			of = old
		}
		d, err := of.Descriptor(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if back {
			_ = d.Close()
		}
		if f.UseDescriptor(d); f.local.HasDescriptor() {
			t.Errorf("it is used; given back: %v", back)
		}
	}
	check(t, old, workertest.BytesOf(a), 0, 1<<18)
	if err := old.Close(); err != nil {
		t.Fatal(err)
	}
	c.local.Close() // closes only the descriptors that nobody uses
	// The worker, in this process too, closes its own behind the answer.
	must.Eventually(t, "no descriptor is open", func() bool { return filesOpen(t, filepath.Join(w.dir, a.FileID.String())) == 0 })
}

// A worker wants a file back while it is lent: nobody gets it anew behind the last
// loan, and then it is closed.
func TestLoanOfARecalledFile(t *testing.T) {
	cl, w := newRecallingCluster(t)
	tk := cl.master.addFile("/a", "1", 1<<18, block.DefaultBlockSize, time.Time{})
	c := cl.dial(t)
	f := openLocal(t, c, "/a")
	_, l, err := f.ReadOrLend(t.Context(), make([]byte, 1<<18), 0)
	if err != nil || l == nil {
		t.Fatal(l, err)
	}
	heard := make(chan Recall, 1)
	defer c.OnRecall(func(r Recall) { heard <- r })()
	w.say(blockio.Recalls{Idle: blockio.AnyTime, Files: []block.FileID{tk.FileID}})
	<-heard
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	wantLoan(t, l, workertest.BytesOf(tk))
	l.Release()
	if isKept(c, tk.FileID) {
		t.Error("it is kept though the worker wants it back")
	}
	must.Eventually(t, "it is closed", func() bool { return filesOpen(t, filepath.Join(w.dir, tk.FileID.String())) == 0 })
}

// Files are closed while others read by loans of them.
func TestCloseUnderLoans(t *testing.T) {
	cl, w := newLocalCluster(t)
	tk := cl.master.addFile("/a", "1", 1<<18, block.DefaultBlockSize, time.Time{})
	want, c := workertest.BytesOf(tk), cl.dial(t)
	for range 20 {
		f := openLocal(t, c, "/a")
		var wg sync.WaitGroup
		started := make(chan struct{}, 4)
		for range 4 {
			wg.Go(func() {
				p, got := make([]byte, shortcircuit.MinLend), make([]byte, shortcircuit.MinLend)
				for off := int64(0); ; off = (off + 1000) % (1 << 17) {
					_, l, err := f.ReadOrLend(t.Context(), p, off)
					if err != nil {
						return // it is closed
					}
					if l == nil { // it was being closed
						continue
					}
					if _, err := unix.Pread(l.FD(), got, l.Offset()); err != nil || !bytes.Equal(got, want[off:][:shortcircuit.MinLend]) {
						t.Errorf("other bytes, %v", err)
					}
					l.Release()
					select {
					case started <- struct{}{}:
					default:
					}
				}
			})
		}
		<-started
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		wg.Wait()
	}
	c.local.Close() // closes only the descriptors that nobody uses
	// The worker, in this process too, closes its own behind the answer.
	must.Eventually(t, "no descriptor is open", func() bool { return filesOpen(t, filepath.Join(w.dir, tk.FileID.String())) == 0 })
}

// openLocal opens a file whose reads use a descriptor.
func openLocal(t *testing.T, c *Client, path string) *File {
	t.Helper()
	f, err := c.Open(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	useLocal(t, f)
	return f
}

// useLocal has the reads of f use its descriptor, for which a busy machine may take
// longer than a client waits at once.
func useLocal(t *testing.T, f *File) {
	t.Helper()
	must.Eventually(t, "the descriptor", func() bool {
		d, err := f.Descriptor(t.Context())
		if err == nil {
			f.UseDescriptor(d)
		}
		return err == nil
	})
}
