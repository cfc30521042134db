package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// inodes returns the inode numbers of everything below a mount.
func inodes(t *testing.T, dir string) map[string]uint64 {
	t.Helper()
	all := map[string]uint64{}
	err := filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		all[strings.TrimPrefix(p, dir)] = info.Sys().(*syscall.Stat_t).Ino //nolint:forcetypeassert // Linux
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestInodeNumbersStayOverRemounts(t *testing.T) {
	c := newFake(time.Hour)
	c.PutSampleTree(50)
	first := start(t, c, "")
	before := inodes(t, first.dir)
	first.stop()
	if err := first.wait(t); err != nil {
		t.Fatal(err)
	}
	// Another process, in another order, with another version of one file.
	other := newFake(time.Hour)
	for i := 49; i >= 0; i-- {
		other.Put(fmt.Sprintf("/many/f%06d", i), 5, "v2")
	}
	other.PutSampleTree(50)
	other.Put("/top.txt", 11, "v2")
	second := start(t, other, "")
	after := inodes(t, second.dir)
	if len(before) != len(after) {
		t.Fatalf("%d names, then %d", len(before), len(after))
	}
	for name, ino := range before {
		if same := after[name] == ino; same == (name == "/top.txt") {
			t.Errorf("%q had inode %d, has %d", name, ino, after[name])
		}
	}
}

// dropKernelCaches makes the kernel forget the names that nobody uses, on the whole
// machine: its test must run alone.
func dropKernelCaches(t *testing.T) {
	t.Helper()
	if err := os.WriteFile("/proc/sys/vm/drop_caches", []byte("2"), 0o600); err != nil {
		t.Skip("SKIPPED, NOT TESTED: the kernel's caches cannot be dropped: ", err)
	}
}

// TestForgottenNames has the kernel forget thousands of names: the nodes go
// back to what is in use, and the names are found again without a master.
func TestForgottenNames(t *testing.T) {
	testmode.Alone(t)
	const many = 3000
	c := newFake(time.Hour)
	c.PutSampleTree(many)
	m := start(t, c, "")
	read := func() {
		for i := range many {
			p := fmt.Sprintf("/many/f%06d", i)
			if b, err := os.ReadFile(m.dir + p); err != nil || len(b) != i%1000 {
				t.Fatal(p, len(b), err)
			}
		}
	}
	read()
	if n := m.gauge(t, "millrace_fuse_nodes"); n < 2 { // how many is the kernel's business
		t.Fatalf("%v nodes after %d files were read", n, many)
	}
	dropKernelCaches(t)
	const floor = 10 // the root, and what the kernel may keep of the way there
	m.await(t, fmt.Sprintf("the kernel's FORGETs of %d names", many), func() bool {
		return m.gauge(t, "millrace_fuse_nodes") <= floor
	})
	asked := c.Stats.Load()
	read()
	if _, err := os.Stat(filepath.Join(m.dir, "many", "none")); !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	if n := c.Stats.Load() - asked; n > 1 { // the one that does not exist, if it was not listed
		t.Errorf("%d questions to a master about names that it described a moment ago", n)
	}
}

// TestNamesThatDoNotExist asks a master once within the freshness of its
// answer, and not at all when a listing was enough.
func TestNamesThatDoNotExist(t *testing.T) {
	testmode.Alone(t)
	c := newFake(time.Hour)
	c.PutSampleTree(10)
	m := start(t, c, "")
	look := func(name string) {
		t.Helper()
		if _, err := os.Stat(filepath.Join(m.dir, name)); !errors.Is(err, fs.ErrNotExist) {
			t.Fatal(name, err)
		}
	}
	look("a/none")
	asked := c.Stats.Load()
	look("a/none")
	dropKernelCaches(t)
	look("a/none")
	if n := c.Stats.Load() - asked; n != 0 {
		t.Errorf("a master was asked %d times again", n)
	}
	if _, err := os.ReadDir(filepath.Join(m.dir, "many")); err != nil {
		t.Fatal(err)
	}
	asked = c.Stats.Load()
	look("many/none")
	look("many/__init__.py")
	if n := c.Stats.Load() - asked; n != 0 {
		t.Errorf("a master was asked %d times about names that the listing lacks", n)
	}
}

// TestVersionChangesWhileOpen replaces an object while a program has it open,
// within and behind the freshness of what the mount knows.
func TestVersionChangesWhileOpen(t *testing.T) {
	c := newFake(20 * time.Millisecond)
	c.Put("/x", 3<<20, "v1")
	m := start(t, c, "")
	name := filepath.Join(m.dir, "x")
	before := c.BytesOf("/x")
	old, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	p := make([]byte, 100)
	if _, err := old.ReadAt(p, 0); err != nil {
		t.Fatal(err)
	}
	oldID := c.Entries["/x"].FileID
	c.Put("/x", 2<<20, "v2")
	m.await(t, "the new version", func() bool {
		info, err := os.Stat(name)
		return err == nil && info.Size() == 2<<20
	})
	if b, err := os.ReadFile(name); err != nil || !bytes.Equal(b, c.BytesOf("/x")) {
		t.Errorf("a new open reads %d bytes of the new version, %v", len(b), err)
	}
	if _, err := old.ReadAt(p, 2<<20+5000); err != nil || !bytes.Equal(p, before[2<<20+5000:][:100]) {
		t.Errorf("the old descriptor must go on with the old bytes: %v", err)
	}
	if info, err := old.Stat(); err != nil || info.Size() != 3<<20 {
		t.Errorf("the old descriptor's size: %v %v", info, err)
	}

	// The old version is gone from the cache too: ESTALE, never other bytes.
	c.Lose(oldID)
	if err := unix.Fadvise(int(old.Fd()), 0, 0, unix.FADV_DONTNEED); err != nil {
		t.Fatal(err)
	}
	if n, err := old.ReadAt(make([]byte, 4096), 1<<20); !errors.Is(err, unix.ESTALE) {
		t.Errorf("a page that is gone: %d bytes, %v", n, err)
	}

	// The object is removed: the name goes, the descriptor of v2 goes on.
	last, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer last.Close()
	want := c.BytesOf("/x")
	c.Remove("/x")
	m.await(t, "the removal", func() bool {
		_, err := os.Stat(name)
		return errors.Is(err, fs.ErrNotExist)
	})
	if _, err := last.ReadAt(p, 1<<20); err != nil || !bytes.Equal(p, want[1<<20:][:100]) {
		t.Errorf("the descriptor of a removed object: %v", err)
	}
}

// TestReplacedBehindTheMount has a mount that trusts what it knows for an hour,
// and an object that was replaced or deleted since: already the first open sees
// it.
func TestReplacedBehindTheMount(t *testing.T) {
	for _, change := range []func(*Config){copyPath, noOpen, func(*Config) {}} {
		for _, size := range []int64{100, 3 << 20} {
			c := newFake(time.Hour)
			c.Put("/x", size, "v1")
			c.Put("/gone", size, "v1")
			m := start(t, c, "", change)
			for _, name := range []string{"/x", "/gone"} {
				if info, err := os.Stat(m.dir + name); err != nil || info.Size() != size {
					t.Fatal(info, err)
				}
				c.Lose(c.Entries[name].FileID)
			}
			c.Put("/x", size+20, "v2")
			c.Remove("/gone")
			if b, err := os.ReadFile(m.dir + "/x"); err != nil || !bytes.Equal(b, c.BytesOf("/x")) {
				t.Errorf("the first open reads %d bytes, %v", len(b), err)
			}
			if b, err := os.ReadFile(m.dir + "/gone"); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("deleted: %d bytes, %v", len(b), err)
			}
		}
	}
}

// stallReads has all reads wait for c.Stall, and returns a function that reports whether one does.
// It opens the file once before, since a first open would wait too, for openfile.HeadTimeout.
func stallReads(t *testing.T, c *fakeClient, name string) (stalled func() bool) {
	t.Helper()
	f, err := os.Open(name)
	must.OK(t, err)
	must.OK(t, f.Close())
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.Stall = make(chan struct{})
	before := c.Reads.Load()
	return func() bool { return c.Reads.Load() > before }
}

// TestKilledReaderIsInterrupted kills a program that waits for bytes.
func TestKilledReaderIsInterrupted(t *testing.T) {
	c := newFake(time.Hour)
	c.Put("/x", 5, "v1")
	m := start(t, c, "")
	stalled := stallReads(t, c, m.dir+"/x")
	cat := exec.CommandContext(t.Context(), "cat", filepath.Join(m.dir, "x"))
	if err := cat.Start(); err != nil {
		t.Skip("SKIPPED, NOT TESTED: no cat: ", err)
	}
	m.await(t, "its read", stalled)
	if err := cat.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- cat.Wait() }()
	select {
	case err := <-done:
		if err == nil {
			t.Error("it read what does not come")
		}
	case <-time.After(timeout):
		t.Error("a program that waits for bytes cannot be killed")
	}
	// The kernel does not interrupt what it reads ahead; that ends by itself.
	close(c.Stall)
	m.await(t, "the end of its descriptor", func() bool { return m.gauge(t, "millrace_fuse_open_files") == 0 })
}

func TestManyMountsOfOneCluster(t *testing.T) {
	c := newFake(time.Hour)
	c.PutSampleTree(20)
	var all []*mounted
	for range 6 {
		all = append(all, start(t, c, ""))
	}
	check := func(m *mounted) {
		t.Helper()
		for _, p := range []string{"/top.txt", "/many/f000007", "/a/b/c/deep"} {
			if b, err := os.ReadFile(m.dir + p); err != nil || !bytes.Equal(b, c.BytesOf(p)) {
				t.Errorf("%s%s: %d bytes, %v", m.dir, p, len(b), err)
			}
		}
		if p, ok := Lookup(filepath.Join(m.dir, "many")); !ok || p.MountPoint != m.dir {
			t.Errorf("%s is told to be below %s", m.dir, p.MountPoint)
		}
	}
	for _, m := range all {
		check(m)
	}
	for _, m := range all[:3] {
		m.stop()
		if err := m.wait(t); err != nil {
			t.Error(err)
		}
	}
	for _, m := range all[3:] {
		check(m)
	}
}

// TestOtherUsers checks who may see what, with a program of another user.
func TestOtherUsers(t *testing.T) {
	testenv.Require(t, testenv.Fuse, testenv.Root)
	const nobody = 65534
	c := newFake(time.Hour)
	c.Put("/d/x", 5, "v1")
	cat := func(m *mounted) error {
		cmd := exec.CommandContext(t.Context(), "cat", filepath.Join(m.dir, "d/x"))
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
		out, err := cmd.CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}
	for _, tc := range []struct {
		options string
		allowed bool
	}{
		{"", false},
		{"allow_other", true},
		{"allow_other,ro", true},
		{"allow_other,umask=0007", false},
		{"allow_other,umask=0077,uid=65534", true},
		{"allow_other,umask=0027,gid=65534", true},
		{"allow_other,umask=0077,gid=65534", false},
	} {
		dir, err := os.MkdirTemp("", "millrace-fuse") //nolint:usetesting // the directories of t.TempDir may be closed to others
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = os.Remove(dir) })
		if err := os.Chmod(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		m := start(t, c, dir, func(cfg *Config) {
			if *cfg, err = ParseOptions(*cfg, tc.options); err != nil {
				t.Fatal(err)
			}
		})
		if err := cat(m); (err == nil) != tc.allowed {
			t.Errorf("-o %s: another user reads: %v, want it %v", tc.options, err, tc.allowed)
		}
		m.stop()
		if err := m.wait(t); err != nil {
			t.Error(err)
		}
	}
}

// TestUnsettledVersionIsNotKept opens a version that may still change under
// the same tag: the kernel reads it anew at each open, and once more when it
// is settled; from then on its pages stay.
func TestUnsettledVersionIsNotKept(t *testing.T) {
	testmode.Alone(t)
	c := newFake(0)
	c.Put("/x", 1<<20, "v1")
	m := start(t, c, "", copyPath)
	settle := func(yes bool) {
		c.Mu.Lock()
		defer c.Mu.Unlock()
		e := *c.Entries["/x"]
		tk := *e.Ticket
		tk.Unsettled = !yes
		e.Ticket = &tk
		c.Entries["/x"] = &e
	}
	for i, step := range []struct{ settled, reads bool }{{false, true}, {false, true}, {true, true}, {true, false}} {
		settle(step.settled)
		before := c.Reads.Load()
		if b, err := os.ReadFile(m.dir + "/x"); err != nil || !bytes.Equal(b, c.BytesOf("/x")) {
			t.Fatalf("%d bytes, %v", len(b), err)
		}
		if got := c.Reads.Load() > before; got != step.reads {
			t.Errorf("open %d: read through the mount: %v, want %v", i, got, step.reads)
		}
	}
}
