package disk_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/disk"
)

func newImage(t *testing.T) *disk.Image {
	t.Helper()
	testenv.Require(t, testenv.Mounts)
	dir := t.TempDir()
	m, err := disk.NewImage(t.Context(), filepath.Join(dir, "image"), filepath.Join(dir, "disk"), 16<<20)
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, m.Close()) })
	return m
}

func TestFill(t *testing.T) {
	m := newImage(t)
	s, err := disk.NewSmall(filepath.Join(t.TempDir(), "small"), 1<<20)
	must.OK(t, err)
	defer func() { must.OK(t, s.Close()) }()
	for dir, fill := range map[string]func() (func() error, error){s.Dir: s.Fill, m.Dir: m.Fill} {
		name, data := filepath.Join(dir, "mine"), make([]byte, map[string]int{s.Dir: 1, m.Dir: 1 << 20}[dir])
		for range 2 {
			free, err := fill()
			must.OK(t, err)
			if err := os.WriteFile(name, data, 0o600); !errors.Is(err, unix.ENOSPC) {
				t.Errorf("a write to the full %s: %v", dir, err)
			}
			must.OK(t, free())
			must.OK(t, os.WriteFile(name, data, 0o600))
			must.OK(t, os.Remove(name))
		}
	}
}

func TestHang(t *testing.T) {
	m := newImage(t)
	must.OK(t, m.Hang(t.Context()))
	written := make(chan error, 1)
	go func() { written <- os.WriteFile(filepath.Join(m.Dir, "f"), nil, 0o600) }()
	select {
	case err := <-written:
		t.Fatalf("a write to a disk that hangs returned %v", err)
	case <-time.After(100 * time.Millisecond):
	}
	must.OK(t, m.Resume())
	must.OK(t, <-written)
}

// TestRollback: a snapshot has what was not synced too, and serves several disks.
func TestRollback(t *testing.T) {
	m, clone, snapshot := newImage(t), newImage(t), filepath.Join(t.TempDir(), "snapshot")
	must.OK(t, os.WriteFile(filepath.Join(m.Dir, "f"), []byte("old"), 0o600))
	must.OK(t, m.Snapshot(t.Context(), snapshot))
	for _, d := range []*disk.Image{m, clone, m} {
		name := filepath.Join(d.Dir, "f")
		must.OK(t, os.WriteFile(name, []byte("new"), 0o600))
		must.OK(t, d.Rollback(t.Context(), snapshot))
		if got, err := os.ReadFile(name); string(got) != "old" {
			t.Errorf("%s has %q, %v", name, got, err)
		}
	}
}

// TestCut: what was synced survives, what was not is lost, and nothing more can
// be written without the power.
func TestCut(t *testing.T) {
	m := newImage(t)
	write := func(name string, sync bool) error {
		f, err := os.Create(filepath.Join(m.Dir, name))
		if err != nil {
			return err
		}
		defer f.Close()
		if _, err := f.WriteString(name); err != nil || !sync {
			return err
		}
		return f.Sync()
	}
	must.OK(t, write("synced", true))
	must.OK(t, write("not", false))
	other := exec.CommandContext(t.Context(), "sleep", "inf") // its namespace keeps the file system alive
	other.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	must.OK(t, other.Start())
	t.Cleanup(func() { _ = other.Wait() })
	must.OK(t, m.Cut())
	if err := write("late", true); err == nil {
		t.Error("a write without power succeeds")
	}
	must.OK(t, m.Restore(t.Context()))
	got, err := os.ReadFile(filepath.Join(m.Dir, "synced"))
	must.OK(t, err)
	if string(got) != "synced" {
		t.Errorf("what was synced is %q", got)
	}
	for _, name := range []string{"not", "late"} {
		if got, err := os.ReadFile(filepath.Join(m.Dir, name)); len(got) > 0 {
			t.Errorf("%s is there: %q, %v", name, got, err)
		}
	}
}

// gone is what found makes of four bytes that a disk has lost.
const gone = "\x00\x00\x00\x00"

// found returns what a read has found. For what was lost Linux 6 gives zeros, and 7.3 EIO.
func found(t *testing.T, text []byte, err error) string {
	t.Helper()
	if errors.Is(err, unix.EIO) {
		return gone
	}
	must.OK(t, err)
	return string(text)
}

// TestLoseWrites: a write that succeeded is reported by one sync, is still in
// memory, and is gone when the kernel drops it from there. What was on the disk
// before stays, and what is written after is kept.
func TestLoseWrites(t *testing.T) {
	testenv.Require(t, testenv.Mounts)
	dir := t.TempDir()
	m, err := disk.NewThin(t.Context(), filepath.Join(dir, "back"), filepath.Join(dir, "disk"), 64<<20)
	must.OK(t, err)
	defer func() { must.OK(t, m.Close()) }()
	write := func(name string) *os.File {
		f, err := os.Create(filepath.Join(m.Dir, name))
		must.OK(t, err)
		t.Cleanup(func() { _ = f.Close() })
		_, err = f.Write(append([]byte(name), make([]byte, 4096)...)) // less lies in the file system's tables
		must.OK(t, err)
		return f
	}
	read := func(f *os.File) string {
		text := make([]byte, len(filepath.Base(f.Name())))
		n, err := f.ReadAt(text, 0)
		return found(t, text[:n], err)
	}
	before := write("before")
	must.OK(t, before.Sync())
	heal, err := m.LoseWrites()
	must.OK(t, err)
	lost := write("lost")
	unlock := testenv.LockPages(t, lost, 0, 4096)
	if err := unix.Syncfs(int(before.Fd())); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("a sync of what cannot be written: %v", err)
	}
	must.OK(t, heal())
	must.OK(t, unix.Syncfs(int(before.Fd())))
	if got := read(lost); got != "lost" {
		t.Errorf("in memory there is %q", got)
	}
	unlock()
	after := write("after")
	must.OK(t, after.Sync())
	for f, want := range map[*os.File]string{before: "before", lost: gone, after: "after"} {
		must.OK(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
		if got := read(f); got != want {
			t.Errorf("on the disk there is %q, want %q", got, want)
		}
	}
	for _, f := range []*os.File{before, lost, after} {
		must.OK(t, f.Close())
	}
}
