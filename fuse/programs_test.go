package fuse

import (
	"errors"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/fuse/internal/fusetest"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/packtime"
	"millrace/internal/testmode"
)

// TestTimes: programs see the times of the under-store to the nanosecond, in 1970 and
// before it too. What has none has the same one on every host and after every mount.
func TestTimes(t *testing.T) {
	c := newFake(time.Hour)
	want := map[string]time.Time{
		"file":  time.Unix(1_577_836_800, 123_456_789),
		"zero":  time.Unix(0, 0),
		"old":   time.Date(1960, 1, 1, 0, 0, 0, 1, time.UTC),
		"older": time.Unix(0, int64(packtime.NoStamp+1)), // 1500
		"d":     time.Unix(1_600_000_000, 1),
		"none":  time.Date(1980, 1, 2, 0, 0, 0, 0, time.UTC),
		"":      time.Date(1980, 1, 2, 0, 0, 0, 0, time.UTC),
	}
	for name, at := range want {
		switch name {
		case "", "none":
			c.Put("/none/x", 1, "v1")
		case "d":
			c.Put("/d/x", 1, "v1")
			c.ChangedAt("/d", at)
		case "older":
			c.Put("/older", 1, "v1")
			c.ChangedAt("/older", time.Date(1500, 1, 1, 0, 0, 0, 0, time.UTC))
		default:
			c.Put("/"+name, 1, "v1")
			c.ChangedAt("/"+name, at)
		}
	}
	for range 2 {
		m := start(t, c, "")
		for name, at := range want {
			info, err := os.Stat(filepath.Join(m.dir, name))
			if err != nil || !info.ModTime().Equal(at) {
				t.Errorf("%q is of %v, want %v, %v", name, info.ModTime(), at, err)
			}
		}
		m.stop()
		if err := m.wait(t); err != nil {
			t.Fatal(err)
		}
	}
}

// TestDirectoryTimeMovesOn: a directory whose time changes shows that, by its name and
// to who works in it.
func TestDirectoryTimeMovesOn(t *testing.T) {
	c := newFake(20 * time.Millisecond)
	c.Put("/d/x", 1, "v1")
	c.ChangedAt("/d", fusetest.Born())
	m := start(t, c, "")
	dir := open(t, filepath.Join(m.dir, "d"))
	later := fusetest.Born().Add(time.Hour)
	for _, stat := range []func() (fs.FileInfo, error){dir.Stat, func() (fs.FileInfo, error) { return os.Stat(dir.Name()) }} {
		if info, err := stat(); err != nil || !info.ModTime().Equal(fusetest.Born()) {
			t.Fatal(info, err)
		}
		c.ChangedAt("/d", later)
		m.await(t, "the new time", func() bool {
			info, err := stat()
			return err == nil && info.ModTime().Equal(later)
		})
		c.ChangedAt("/d", fusetest.Born())
		m.await(t, "the old time", func() bool {
			info, err := os.Stat(dir.Name())
			return err == nil && info.ModTime().Equal(fusetest.Born())
		})
	}
}

func TestStamps(t *testing.T) {
	for _, at := range []time.Time{{}, time.Unix(0, 0), time.Unix(-1, 1), time.Unix(1, 999_999_999)} {
		if got := packtime.StampOf(at).Time(); !got.Equal(at) || got.IsZero() != at.IsZero() {
			t.Errorf("%v became %v", at, got)
		}
	}
	if far := packtime.StampOf(time.Unix(math.MaxInt32*100, 0)); far != packtime.Stamp(math.MaxInt64) {
		t.Error("a time that is too late became ", far.Time())
	}
}

// TestModes: who mounts says what may be done with files and with copies of them.
func TestModes(t *testing.T) {
	sh, err := exec.LookPath("sh")
	if err != nil {
		t.Skip("SKIPPED, NOT TESTED: no sh")
	}
	program, err := os.ReadFile(sh)
	if err != nil {
		t.Fatal(err)
	}
	c := localFake(t)
	c.Put("/d/sh", int64(len(program)), "v1")
	if err := os.WriteFile(filepath.Join(c.Local, c.Entries["/d/sh"].FileID.String()), program, 0o600); err != nil {
		t.Fatal(err)
	}
	for options, want := range map[string]struct {
		file, dir fs.FileMode
		starts    bool
	}{
		"":                                    {0o444, 0o555, false},
		"file_mode=0555,dir_mode=0755":        {0o555, 0o755, true},
		"umask=077,file_mode=0550":            {0o550, 0o500, true}, // the umask is for what is not said
		"umask=027,dir_mode=0777":             {0o440, 0o777, false},
		"file_mode=0777,noexec":               {0o777, 0o555, false},
		"noexec,user=me,exec,file_mode=0o755": {},
	} {
		cfg, err := ParseOptions(DefaultConfig(), options)
		if want.file == 0 {
			if err == nil || !strings.Contains(err.Error(), "user") {
				t.Errorf("%s: %v", options, err)
			}
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		m := start(t, c, "", func(c *Config) { *c = cfg })
		name := filepath.Join(m.dir, "d/sh")
		for name, mode := range map[string]fs.FileMode{name: want.file, filepath.Dir(name): fs.ModeDir | want.dir} {
			if info, err := os.Stat(name); err != nil || info.Mode() != mode {
				t.Errorf("%s: %s: %v, %v", options, name, info, err)
			}
		}
		// Another program starts it: this process stops for a moment when it starts one, and
		// could not serve the file meanwhile.
		out, err := exec.CommandContext(t.Context(), sh, "-c", `exec "$0" -c "echo started"`, name).CombinedOutput()
		if starts := string(out) == "started\n"; starts != want.starts || !starts && !strings.Contains(string(out), "ermission denied") {
			t.Errorf("%s: %q, %v", options, out, err)
		}
	}
}

// TestDF: the mount is shown by df as what it is: full.
func TestDF(t *testing.T) {
	c := newFake(time.Hour)
	m := start(t, c, "")
	for _, capacity := range []int64{0, 3 << 30} { // before a master told of workers, and after
		c.Capacity.Store(capacity)
		var st unix.Statfs_t
		if err := unix.Statfs(m.dir, &st); err != nil {
			t.Fatal(err)
		}
		if size := int64(st.Blocks) * st.Bsize; size != max(capacity, st.Bsize) || st.Bfree != 0 || st.Bavail != 0 || st.Ffree != 0 {
			t.Errorf("%+v", st)
		}
	}
	out, err := exec.CommandContext(t.Context(), "df", m.dir).CombinedOutput()
	if err != nil || !strings.Contains(string(out), m.dir) {
		t.Errorf("df: %v\n%s", err, out)
	}
}

// TestFollowersSeeReplacements looks at a file as tail -F and rotation-aware readers do:
// a name with another device and inode number than the open file is another file.
func TestFollowersSeeReplacements(t *testing.T) {
	testmode.Alone(t)
	for _, change := range []func(*Config){func(*Config) {}, copyPath, func(c *Config) { c.NoOpen = true }} {
		c := localFake(t)
		c.Valid = 20 * time.Millisecond
		c.Put("/log", 100, "v1")
		m := start(t, c, "", change)
		name := filepath.Join(m.dir, "log")
		f := open(t, name)
		first, err := f.Stat()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.Read(make([]byte, 100)); err != nil {
			t.Fatal(err)
		}
		for range 3 { // the same version is the same file, also when it is looked up again
			dropKernelCaches(t)
			if info, err := os.Stat(name); err != nil || !os.SameFile(first, info) {
				t.Fatal("one version is two files: ", err)
			}
		}
		c.Put("/log", 200, "v2")
		m.await(t, "the new version", func() bool {
			info, err := os.Stat(name)
			return err == nil && info.Size() == 200
		})
		next, err := os.Stat(name)
		if err != nil || os.SameFile(first, next) {
			t.Errorf("the new version is the old file: %v", err)
		}
		opened := open(t, name)
		if info, err := opened.Stat(); err != nil || !os.SameFile(next, info) {
			t.Errorf("what is opened is another file than what the name was: %v", err)
		}
		if info, err := f.Stat(); err != nil || info.Size() == 100 && !os.SameFile(first, info) {
			t.Errorf("who has the old version open sees another file: %v", err)
		}
	}
}

// TestNoFileHandles: what NFS keeps of a file would be worth nothing once the kernel
// forgets it, so the kernel is to refuse to export the mount.
func TestNoFileHandles(t *testing.T) {
	c := newFake(time.Hour)
	c.Put("/x", 1, "v1")
	var known atomic.Bool
	m := startMount(t, c, "", func(m *Mount) {
		m.backer = func(s *gofuse.Server) kernel.Server {
			known.Store(s.KernelSettings().Flags64()&gofuse.CAP_NO_EXPORT_SUPPORT != 0)
			return backerOf(s)
		}
	})
	if !known.Load() {
		t.Skip("SKIPPED, NOT TESTED: this kernel cannot be told")
	}
	if _, _, err := unix.NameToHandleAt(unix.AT_FDCWD, filepath.Join(m.dir, "x"), 0); !errors.Is(err, unix.EOPNOTSUPP) {
		t.Errorf("a file handle: %v, want EOPNOTSUPP", err)
	}
}
