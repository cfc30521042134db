package memtier

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/tier"
)

// inSharedMemory returns a path that is not there yet in a directory of the
// test's own on a tmpfs.
func inSharedMemory(t *testing.T) string {
	t.Helper()
	var st unix.Statfs_t
	if err := unix.Statfs(SharedMemory, &st); err != nil || st.Type != unix.TMPFS_MAGIC {
		t.Skipf("NOT TESTED: %s is no tmpfs here", SharedMemory)
	}
	parent, err := os.MkdirTemp(SharedMemory, "millrace-test-") //nolint:usetesting // on a tmpfs, where t.TempDir is not
	if err != nil {
		t.Skipf("NOT TESTED: %v", err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(parent); err != nil {
			t.Error(err)
		}
	})
	return filepath.Join(parent, "memory")
}

// The directory is named after the data directory, the same at each start.
func TestMemoryDirName(t *testing.T) {
	a, err := New(8*size.MiB, "", "/data/a", true)
	if err != nil {
		t.Fatal(err)
	}
	again, _ := New(8*size.MiB, "", "/data/a", true)
	b, _ := New(8*size.MiB, "", "/data/b", true)
	if !strings.HasPrefix(a.dir, "/dev/shm/millrace-") || a.dir != again.dir || a.dir == b.dir || !a.own {
		t.Errorf("%+v, again %+v, for another %+v", a, again, b)
	}
	if m, err := New(8*size.MiB, "/mnt/ram", "/data/a", true); err != nil || m.dir != "/mnt/ram" || m.own {
		t.Errorf("named by the user: %+v, %v", m, err)
	}
	if m, err := New(0, "/mnt/ram", "/data/a", true); err != nil || m != (Tier{}) {
		t.Errorf("none: %+v, %v", m, err)
	}
}

// The heap has what the memory tier leaves of the container, and never next to
// nothing.
func TestHeapLimit(t *testing.T) {
	const total = 1000 << 20
	for capacity, want := range map[size.Bytes]int64{0: 900 << 20, 500 << 20: 450 << 20, 990 << 20: 225 << 20} {
		got := HeapLimit(total, []tier.Config{{Medium: tier.SSD, Capacity: 1 << 40}, {Medium: tier.Memory, Capacity: capacity}})
		if got != want {
			t.Errorf("with a memory tier of %v: %d, want %d", capacity, got, want)
		}
	}
}

func TestMemoryDirReady(t *testing.T) {
	dir := inSharedMemory(t)
	var log bytes.Buffer
	m := Tier{size: 8 * size.MiB, required: true, dir: dir, own: true}
	ready := func() (tier.Config, bool, error) {
		return m.open(t.Context(), slog.New(slog.NewTextHandler(&log, nil)), "c1")
	}
	c, created, err := ready()
	if err != nil || !created || c.Dir != dir || c.Medium != tier.Memory || c.Capacity != 8*size.MiB {
		t.Fatalf("%+v, created %v, %v", c, created, err)
	}
	if _, created, err := ready(); err != nil || created {
		t.Fatalf("the second time: created %v, %v", created, err)
	}
	format := filepath.Join(dir, "format")
	write := func(cluster string) {
		t.Helper()
		if err := os.WriteFile(format, []byte(`{"format":1,"cluster_id":"`+cluster+`"}`), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("c1")
	if _, _, err := ready(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(format); err != nil {
		t.Errorf("what this cluster left is gone: %v", err)
	}
	// What the user named is not ours to empty.
	write("c2")
	m.own = false
	if _, _, err := ready(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(format); err != nil {
		t.Errorf("another cluster's in a directory of the user's: %v", err)
	}
	m.own = true
	if _, _, err := ready(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(format); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("what an earlier cluster left is there: %v", err)
	}
	if log.Len() > 0 {
		t.Errorf("it logged %s", &log)
	}
}

// A directory that others can reach, or a link to elsewhere, is never used,
// whether the user asked for a memory tier or not.
func TestMemoryDirOfOthers(t *testing.T) {
	for name, prepare := range map[string]func(dir string) error{
		"open to others": func(dir string) error {
			return errors.Join(os.Mkdir(dir, 0o700), os.Chmod(dir, 0o770))
		},
		"a link": func(dir string) error {
			return errors.Join(os.Mkdir(dir+"2", 0o700), os.Symlink(dir+"2", dir))
		},
		"a file": func(dir string) error { return os.WriteFile(dir, nil, 0o700) },
		"of another user": func(dir string) error {
			if os.Getuid() != 0 {
				t.Skip("NOT TESTED: needs root")
			}
			return errors.Join(os.Mkdir(dir, 0o700), os.Chown(dir, 12345, 12345))
		},
	} {
		for _, given := range []bool{true, false} {
			dir := inSharedMemory(t)
			if err := prepare(dir); err != nil {
				t.Fatal(err)
			}
			m := Tier{size: 8 * size.MiB, required: given, dir: dir, own: true}
			_, created, err := m.open(t.Context(), slog.New(slog.DiscardHandler), "")
			if !errors.Is(err, errs.Permission) || created || !strings.Contains(err.Error(), dir) {
				t.Errorf("%s, given %v: created %v, %v", name, given, created, err)
			}
		}
	}
}

// Where there is no tmpfs, or too little of it, a tier that was asked for is
// an error and one that was not is left out, with a warning.
func TestNoMemoryToBeHad(t *testing.T) {
	for name, m := range map[string]Tier{
		"no tmpfs":   {size: 8 * size.MiB, dir: filepath.Join("/proc", "x")},
		"too little": {size: 1 * size.MiB, dir: inSharedMemory(t)},
	} {
		var log bytes.Buffer
		logger := slog.New(slog.NewTextHandler(&log, nil))
		c, created, err := m.open(t.Context(), logger, "")
		if err != nil || created || c.Dir != "" || !strings.Contains(log.String(), m.dir) || !strings.Contains(log.String(), "there is no memory tier") {
			t.Errorf("%s: %+v, created %v, %v; it logged %s", name, c, created, err, &log)
		}
		m.required = true
		if _, _, err := m.open(t.Context(), logger, ""); err == nil || !strings.Contains(err.Error(), m.dir) || !strings.Contains(err.Error(), "--memory") {
			t.Errorf("%s, asked for: %v", name, err)
		}
	}
}
