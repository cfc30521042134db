package disk_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/vfs"
	"millrace/test/disk"
)

// TestTruth: internal/vfs tells what the kernel has in memory from what is on the
// disk, and of each file whether something was lost.
func TestTruth(t *testing.T) {
	testenv.Require(t, testenv.Mounts)
	dir := t.TempDir()
	m, err := disk.NewThin(t.Context(), filepath.Join(dir, "back"), filepath.Join(dir, "disk"), 64<<20)
	must.OK(t, err)
	defer func() { must.OK(t, m.Close()) }()
	open := func(name string) vfs.File {
		f, err := vfs.OS().OpenFile(filepath.Join(m.Dir, name), os.O_RDWR|os.O_CREATE, 0o600)
		must.OK(t, err)
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	kept, lost := open("kept"), open("lost")
	write := func(f vfs.File) {
		_, err := f.WriteAt(append([]byte("text"), make([]byte, 4092)...), 0) // less lies in the file system's tables
		must.OK(t, err)
	}
	check := func(when string, f vfs.File, memory, onDisk string) {
		t.Helper()
		got := make([]byte, 4)
		if n, err := f.ReadAt(got, 0); found(t, got[:n], err) != memory {
			t.Errorf("%s: in memory there is %q, want %q", when, got, memory)
		}
		if n, err := vfs.ReadDisk(f, got, 0); found(t, got[:n], err) != onDisk {
			t.Errorf("%s: on the disk there is %q, want %q, %v", when, got, onDisk, err)
		}
	}
	write(kept)
	check("not written back yet", kept, "text", "text")
	heal, err := m.LoseWrites()
	must.OK(t, err)
	write(lost)
	raw, _ := vfs.OSFile(lost)
	unlock := testenv.LockPages(t, raw, 0, 4096)
	if err := vfs.LostWrite(lost); err != nil {
		t.Errorf("nothing is lost yet: %v", err)
	}
	if err := lost.SyncFS(); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("a sync of what cannot be written: %v", err)
	}
	if err := vfs.LostWrite(lost); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("the lost write: %v", err)
	}
	for _, f := range []vfs.File{kept, lost} {
		if err := vfs.LostWrite(f); err != nil {
			t.Errorf("nothing is lost since: %v", err)
		}
	}
	must.OK(t, heal())
	check("lost", lost, "text", gone)
	unlock()
	again, err := vfs.OpenOnDisk(filepath.Join(m.Dir, "lost"), os.O_RDWR, 0)
	must.OK(t, err)
	must.OK(t, again.Close())
	check("dropped", lost, gone, gone)
	check("kept", kept, "text", "text")
	if n, err := vfs.ReadDisk(kept, make([]byte, 5000), 0); n != 4096 || err == nil {
		t.Errorf("behind the end: %d, %v", n, err)
	}
}
