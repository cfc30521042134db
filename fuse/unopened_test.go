package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/fuse/internal/kernel"
	"millrace/internal/must"
)

func noOpen(c *Config) { c.NoOpen = true }

// Through the kernel: no open is heard of, all bytes are right, by many
// readers at once, from local files and from the client.
func TestNoOpen(t *testing.T) {
	for _, tc := range []struct {
		name  string
		local bool
	}{{"local", true}, {"client", false}} {
		t.Run(tc.name, func(t *testing.T) {
			c := newFake(time.Hour)
			sizes := []int64{1, 5000, 100 << 10, 3<<20 + 7}
			for i := range 40 {
				c.Put(fmt.Sprintf("/d/%d", i), sizes[i%len(sizes)], "v1")
			}
			c.Put("/d/empty", 0, "v1")
			if tc.local {
				c.Local = t.TempDir()
			}
			m := start(t, c, "", noOpen)
			if b, err := os.ReadFile(m.dir + "/d/empty"); err != nil || len(b) != 0 {
				t.Fatal(len(b), err)
			}
			var all sync.WaitGroup
			for r := range 8 {
				all.Go(func() {
					for i := range 40 {
						name := fmt.Sprintf("/d/%d", (i+r*5)%40)
						b, err := os.ReadFile(m.dir + name)
						if err != nil || !bytes.Equal(b, c.BytesOf(name)) {
							t.Errorf("%s: %d bytes, %v", name, len(b), err)
						}
					}
				})
			}
			all.Wait()
			held, err := os.Open(m.dir + "/d/0")
			if err != nil {
				t.Fatal(err)
			}
			defer held.Close()
			if n := m.gauge(t, "millrace_fuse_open_files"); n != 0 {
				t.Errorf("%v opens were told", n)
			}
			if n := c.Passed.Load(); n != 0 {
				t.Errorf("%d opens by passthrough", n)
			}
			if by := c.Counted.Load() > 0; by != tc.local {
				t.Errorf("read by descriptors: %v", by)
			}
			// What is kept is closed when the mount ends, if not before.
			held.Close()
			m.stop()
			if err := m.wait(t); err != nil {
				t.Fatal(err)
			}
			if n := c.Descriptors.Load(); n != 0 {
				t.Errorf("%d descriptors are left open", n)
			}
		})
	}
}

// An object is replaced while a program has it open: what the kernel has not
// read of the old version is ESTALE, an open sees the new one.
func TestNoOpenOfReplacedObject(t *testing.T) {
	for _, local := range []bool{false, true} {
		t.Run(fmt.Sprintf("local %v", local), func(t *testing.T) {
			c := newFake(20 * time.Millisecond)
			c.Put("/x", 3<<20, "v1")
			if local {
				c.Local = t.TempDir()
			}
			m := start(t, c, "", noOpen)
			name := filepath.Join(m.dir, "x")
			before := c.BytesOf("/x")
			old, err := os.Open(name)
			if err != nil {
				t.Fatal(err)
			}
			defer old.Close()
			p := make([]byte, 100)
			if _, err := old.ReadAt(p, 4096); err != nil || !bytes.Equal(p, before[4096:][:100]) {
				t.Fatal(err)
			}
			c.Put("/x", 2<<20, "v2")
			m.await(t, "the new version", func() bool {
				info, err := os.Stat(name)
				return err == nil && info.Size() == 2<<20
			})
			if b, err := os.ReadFile(name); err != nil || !bytes.Equal(b, c.BytesOf("/x")) {
				t.Errorf("a new open reads %d bytes, %v", len(b), err)
			}
			if err := unix.Fadvise(int(old.Fd()), 0, 0, unix.FADV_DONTNEED); err != nil {
				t.Fatal(err)
			}
			if n, err := old.ReadAt(p, 1<<20); !errors.Is(err, unix.ESTALE) {
				t.Errorf("the old version: %d bytes, %v", n, err)
			}
		})
	}
}

// The kernel keeps no pages of a version that may still change under its tag.
func TestNoOpenOfUnsettledVersion(t *testing.T) {
	c := newFake(0)
	c.Put("/x", 100_000, "v1")
	e := *c.Entries["/x"]
	tk := *e.Ticket
	tk.Unsettled = true
	e.Ticket = &tk
	c.Entries["/x"] = &e
	m := start(t, c, "", noOpen)
	read := func() {
		t.Helper()
		if b, err := os.ReadFile(m.dir + "/x"); err != nil || !bytes.Equal(b, c.BytesOf("/x")) {
			t.Fatalf("%d bytes, %v", len(b), err)
		}
	}
	read()
	before := c.Reads.Load()
	m.await(t, "a read of what was read before", func() bool {
		read()
		return c.Reads.Load() > before
	})
}

// The first READ finds its version gone, and the next one has a size that the kernel does not
// know yet. Programs read all of that and nothing else; or ESTALE if it is shorter, once.
func TestNoOpenTakesOtherSizes(t *testing.T) {
	for _, sizes := range [][2]int64{{100_000, 50_000}, {50_000, 100_000}, {3 << 20, 10}, {10, 3 << 20}, {3 << 20, 2 << 20}, {9, 0}} {
		t.Run(fmt.Sprint(sizes), func(t *testing.T) {
			c := newFake(time.Hour)
			c.Put("/x", sizes[0], "v1")
			m := start(t, c, "", noOpen)
			if _, err := os.Stat(m.dir + "/x"); err != nil {
				t.Fatal(err)
			}
			c.Lose(c.Entries["/x"].FileID)
			c.Put("/x", sizes[1], "v2")
			b, err := os.ReadFile(m.dir + "/x")
			if sizes[1] < sizes[0] && errors.Is(err, unix.ESTALE) {
				b, err = os.ReadFile(m.dir + "/x")
			}
			if err != nil || !bytes.Equal(b, c.BytesOf("/x")) {
				t.Errorf("%d bytes are read, %v", len(b), err)
			}
		})
	}
}

// busyKernel takes notices about files when it is free.
type busyKernel struct {
	kernel.Server

	free  chan struct{}
	asked atomic.Int64
}

func (k *busyKernel) InodeNotify(node uint64, off, length int64) gofuse.Status {
	if node != kernel.RootID {
		k.asked.Add(1)
		<-k.free
	}
	return k.Server.InodeNotify(node, off, length)
}

// TestNoOpenReadsWhileTheKernelWaits: the kernel may not take an invalidation about a file
// before a READ of it is answered.
func TestNoOpenReadsWhileTheKernelWaits(t *testing.T) {
	c := newFake(20 * time.Millisecond)
	c.Put("/x", 1<<20, "v1")
	k := &busyKernel{free: make(chan struct{})}
	defer close(k.free)
	m := startMount(t, c, "", func(m *Mount) {
		m.backer = func(s *gofuse.Server) kernel.Server {
			k.Server = s
			return k
		}
	}, noOpen)
	f := open(t, filepath.Join(m.dir, "x"))
	c.Put("/x", 1<<20, "v2")
	time.Sleep(time.Second) // until the mount asks for the version again
	read := make(chan error, 1)
	p := make([]byte, 5000)
	go func() {
		_, err := f.ReadAt(p, 0)
		read <- err
	}()
	select {
	case err := <-read:
		if err != nil || !bytes.Equal(p, c.BytesOf("/x")[:len(p)]) {
			t.Errorf("other bytes, %v", err)
		}
	case <-time.After(timeout):
		t.Error("the READ waits for the kernel")
	}
	must.Eventually(t, "the notice to the kernel", func() bool { return k.asked.Load() > 0 })
}
