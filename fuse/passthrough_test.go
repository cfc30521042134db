package fuse

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/internal/testenv"
)

// opened returns how many opens went that way for that reason.
func (m *mounted) opened(t *testing.T, mode string, why openfile.Reason) int {
	t.Helper()
	families, err := m.reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != "millrace_fuse_opens_total" {
			continue
		}
		for _, x := range f.GetMetric() {
			if l := x.GetLabel(); l[0].GetValue() == mode && l[1].GetValue() == string(why) {
				return int(x.GetCounter().GetValue())
			}
		}
	}
	return 0
}

func readAll(t *testing.T, f *os.File, length int) []byte {
	t.Helper()
	p := make([]byte, length)
	if n, err := f.ReadAt(p, 0); n != length {
		t.Fatalf("%d of %d bytes: %v", n, length, err)
	}
	return p
}

// open opens a file until the end of the test.
func open(t *testing.T, name string) *os.File {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// TestPassthrough reads in all ways what the kernel has a backing file of.
func TestPassthrough(t *testing.T) {
	testenv.Require(t, testenv.Passthrough)
	const length = 5<<20 + 4321
	c := localFake(t)
	c.Put("/d/x", length, "v1")
	c.Put("/small", 11, "v1")
	c.Put("/empty", 0, "v1")
	m := start(t, c, "")
	for _, p := range []string{"/small", "/empty", "/d/x"} {
		if b, err := os.ReadFile(m.dir + p); err != nil || !bytes.Equal(b, c.BytesOf(p)) {
			t.Fatalf("%s: %d bytes, %v", p, len(b), err)
		}
	}
	want := c.BytesOf("/d/x")
	f := open(t, m.dir+"/d/x")
	again := open(t, m.dir+"/d/x")
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 100 {
		off, p := rnd.Int64N(length), make([]byte, rnd.IntN(1<<20))
		end := min(off+int64(len(p)), length)
		if n, err := f.ReadAt(p, off); !bytes.Equal(p[:n], want[off:end]) {
			t.Fatalf("%d bytes at %d: %d, %v", len(p), off, n, err)
		}
	}
	if got := readAll(t, again, length); !bytes.Equal(got, want) {
		t.Error("other bytes by the second descriptor")
	}
	out, err := helperCmd(t, "mmap", m.dir+"/d/x").Output()
	if sum := fmt.Sprintf("%x", sha256.Sum256(want)); err != nil || string(out) != sum {
		t.Errorf("through a mapping: %s, %v; want %s", out, err, sum)
	}
	if n := c.Reads.Load(); n != 0 {
		t.Errorf("%d reads reached the mount", n)
	}
	if passed, without := m.opened(t, "passthrough", openfile.PassedOn), m.opened(t, "copy", openfile.Empty); passed != 5 || without != 1 || c.Passed.Load() != 5 || c.Opens.Load() != 6 {
		t.Errorf("%d opens by passthrough, want 5; %d of an empty file, want 1; told the client: %d of %d", passed, without, c.Passed.Load(), c.Opens.Load())
	}
	f.Close()
	again.Close()
	m.await(t, "the end of all descriptors", func() bool { return c.Descriptors.Load() == 0 })
}

// TestCopyInstead has the reasons for the copy path.
func TestCopyInstead(t *testing.T) {
	testenv.Require(t, testenv.Passthrough)
	for _, tc := range []struct {
		why    openfile.Reason
		change func(c *fakeClient, cfg *Config)
	}{
		{openfile.SwitchedOff, func(_ *fakeClient, cfg *Config) { cfg.Passthrough = PassthroughOff }},
		{openfile.NotAlone, func(c *fakeClient, _ *Config) { c.Base = 512 }},
		{openfile.NotAlone, func(c *fakeClient, _ *Config) { c.Tail = 1 }},
		{openfile.NotCached, func(c *fakeClient, _ *Config) { c.SetLocal(false) }},
		{openfile.NoDescriptor, func(c *fakeClient, _ *Config) { c.Closed = true }},
	} {
		c := localFake(t)
		c.Put("/x", 100_000, "v1")
		m := start(t, c, "", func(cfg *Config) { tc.change(c, cfg) })
		b, err := os.ReadFile(m.dir + "/x")
		if err != nil || !bytes.Equal(b, c.BytesOf("/x")) {
			t.Errorf("%s: %d bytes, %v", tc.why, len(b), err)
		}
		if n := m.opened(t, "copy", tc.why); n != 1 || c.Passed.Load() != 0 {
			t.Errorf("%s: %d opens for this reason, %d by passthrough", tc.why, n, c.Passed.Load())
		}
	}
}

// TestOpensInBothModes has programs open, read and close while local files
// come and go: no open fails, no byte is wrong.
func TestOpensInBothModes(t *testing.T) {
	testenv.Require(t, testenv.Passthrough)
	const length, many = 70_000, 8
	c := localFake(t)
	var wants [many][]byte
	name := func(i int) string { return fmt.Sprint("/x", i) }
	for i := range many {
		c.Put(name(i), length, "v1")
		wants[i] = c.BytesOf(name(i))
	}
	m := start(t, c, "")
	var wg sync.WaitGroup
	for g := range 6 {
		wg.Go(func() {
			rnd := rand.New(rand.NewPCG(uint64(g), 3))
			var held []*os.File
			for range 300 {
				c.SetLocal(rnd.IntN(2) == 0)
				i := rnd.IntN(many)
				f, err := os.Open(m.dir + name(i))
				if err != nil {
					t.Errorf("open: %v", err)
					break
				}
				held = append(held, f)
				p, off := make([]byte, 1+rnd.IntN(9000)), rnd.Int64N(length-9000)
				if _, err := f.ReadAt(p, off); err != nil || !bytes.Equal(p, wants[i][off:][:len(p)]) {
					t.Errorf("read: %v", err)
				}
				if len(held) > rnd.IntN(4) { // mostly nobody has a file open then
					for _, f := range held {
						f.Close()
					}
					held = held[:0]
				}
			}
			for _, f := range held {
				f.Close()
			}
		})
	}
	wg.Wait()
	passed, before, copied := m.opened(t, "passthrough", openfile.PassedOn), m.opened(t, "copy", openfile.OpenBefore), m.opened(t, "copy", openfile.NotCached)
	t.Log(passed, "by passthrough,", before, "while open for copying,", copied, "not cached")
	if passed == 0 || before+copied == 0 {
		t.Error("one of the modes was not tried")
	}
	m.await(t, "the end of all descriptors", func() bool { return c.Descriptors.Load() == 0 })
}

// TestBecomesCompleteWhileOpen has a program that read a file when it was not
// cached, and keeps it open: it goes on, and those that open the file later
// get passthrough.
func TestBecomesCompleteWhileOpen(t *testing.T) {
	testenv.Require(t, testenv.Passthrough)
	const length = 3 << 20
	c := localFake(t)
	c.SetLocal(false)
	paths := []string{"/x", "/d/e/x"}
	olds := make(map[string]*os.File)
	for _, p := range paths {
		c.Put(p, length, "v1")
	}
	m := start(t, c, "")
	for _, p := range paths {
		olds[p] = open(t, m.dir+p)
		if got := readAll(t, olds[p], 1<<20); !bytes.Equal(got, c.BytesOf(p)[:1<<20]) {
			t.Fatal("other bytes")
		}
	}
	c.SetLocal(true)
	for i, p := range paths {
		want := c.BytesOf(p)
		m.await(t, "an open by passthrough", func() bool {
			f := open(t, m.dir+p)
			defer f.Close()
			if got := readAll(t, f, length); !bytes.Equal(got, want) {
				t.Fatal("other bytes")
			}
			return m.opened(t, "passthrough", openfile.PassedOn) > i
		})
		old := olds[p]
		if got := readAll(t, old, length); !bytes.Equal(got, want) {
			t.Error("other bytes by the old descriptor")
		}
		value := make([]byte, 100)
		if n, err := unix.Fgetxattr(int(old.Fd()), XattrCachedBytes, value); err != nil {
			t.Errorf("an attribute of the old descriptor: %q, %v", value[:max(n, 0)], err)
		}
		info, err := old.Stat()
		if err != nil {
			t.Fatal(err)
		}
		if now, err := os.Stat(m.dir + p); err != nil || !os.SameFile(info, now) {
			t.Errorf("the inode number is another: %v", err)
		}
	}
}

// TestReplacedWhilePassedThrough replaces an object that programs have open:
// each reads the version that it opened.
func TestReplacedWhilePassedThrough(t *testing.T) {
	testenv.Require(t, testenv.Passthrough)
	c := localFake(t)
	c.Valid = 20 * time.Millisecond
	c.Put("/x", 2<<20, "v1")
	m := start(t, c, "")
	var files []*os.File
	var wants [][]byte
	for i := range 4 {
		length := int64(2<<20 + i*1000)
		c.Put("/x", length, fmt.Sprint("v", i))
		m.await(t, "the new version", func() bool {
			info, err := os.Stat(m.dir + "/x")
			return err == nil && info.Size() == length
		})
		files, wants = append(files, open(t, m.dir+"/x")), append(wants, c.BytesOf("/x"))
	}
	for i, f := range files {
		if got := readAll(t, f, len(wants[i])); !bytes.Equal(got, wants[i]) {
			t.Errorf("other bytes of version %d", i)
		}
	}
	if n := c.Reads.Load(); n != 0 {
		t.Errorf("%d reads reached the mount", n)
	}
}

// TestBackingFileIsEvicted takes away the name of a backing file while it is
// open and mapped.
func TestBackingFileIsEvicted(t *testing.T) {
	testenv.Require(t, testenv.Passthrough)
	const length = 3 << 20
	c := localFake(t)
	c.Put("/x", length, "v1")
	want := c.BytesOf("/x")
	m := start(t, c, "")
	f := open(t, m.dir+"/x")
	hold := helperCmd(t, "mapped", m.dir+"/x")
	in, err := hold.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	ready, err := hold.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := hold.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := ready.Read(make([]byte, 1)); err != nil { // it has mapped the file, and closed it
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(c.Local, c.Entries["/x"].FileID.String())); err != nil {
		t.Fatal(err)
	}
	c.SetLocal(false)
	if got := readAll(t, f, length); !bytes.Equal(got, want) {
		t.Error("other bytes")
	}
	// Who opens it beside joins the backing file that is there.
	if got := readAll(t, open(t, m.dir+"/x"), length); !bytes.Equal(got, want) || c.Reads.Load() != 0 {
		t.Errorf("other bytes, or %d reads that reached the mount", c.Reads.Load())
	}
	f.Close()
	in.Close()
	if _, err := out.ReadFrom(ready); err != nil {
		t.Fatal(err)
	}
	if err := hold.Wait(); err != nil || out.String() != fmt.Sprintf("%x", sha256.Sum256(want)) {
		t.Errorf("through the mapping: %s, %v", &out, err)
	}
}

// TestCutOffWhilePassedThrough ends a mount that programs hold.
func TestCutOffWhilePassedThrough(t *testing.T) {
	c := localFake(t)
	c.Put("/x", 1<<20, "v1")
	m := start(t, c, "", func(c *Config) { c.UnmountTimeout = 0 })
	f := open(t, m.dir+"/x")
	readAll(t, f, 4096)
	m.stop()
	if err := m.wait(t); err != nil || isMounted(t, m.dir) {
		t.Error(err)
	}
	if n := c.Descriptors.Load(); n != 0 {
		t.Errorf("%d descriptors are left open", n)
	}
}

// weakBacker registers without the right to.
type weakBacker struct{ kernel.Server }

func (k weakBacker) RegisterBackingFd(m *gofuse.BackingMap) (id int32, errno syscall.Errno) {
	var wg sync.WaitGroup
	wg.Go(func() {
		runtime.LockOSThread() // and the thread ends with its goroutine
		header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
		var caps [2]unix.CapUserData
		if err := unix.Capget(&header, &caps[0]); err != nil {
			errno = unix.EBADF
			return
		}
		caps[0].Effective &^= 1 << unix.CAP_SYS_ADMIN
		if err := unix.Capset(&header, &caps[0]); err != nil {
			errno = unix.EBADF
			return
		}
		id, errno = k.Server.RegisterBackingFd(m)
	})
	wg.Wait()
	return id, errno
}

// TestWithoutTheRightToPassThrough has the kernel refuse: reads are copied.
func TestWithoutTheRightToPassThrough(t *testing.T) {
	c := localFake(t)
	c.Put("/x", 1<<20, "v1")
	m := startMount(t, c, "", func(m *Mount) {
		m.backer = func(s *gofuse.Server) kernel.Server { return weakBacker{s} }
	})
	for range 2 {
		if b, err := os.ReadFile(m.dir + "/x"); err != nil || !bytes.Equal(b, c.BytesOf("/x")) {
			t.Errorf("%d bytes, %v", len(b), err)
		}
	}
	if n := m.opened(t, "copy", openfile.NotOffered); n != 2 || c.Passed.Load() != 0 {
		t.Errorf("%d opens for this reason, %d by passthrough", n, c.Passed.Load())
	}
}
