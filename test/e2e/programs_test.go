package e2e_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// newOldTree makes a directory with a program, and files of odd times.
func newOldTree(t *testing.T) (dir string, times map[string]time.Time) {
	t.Helper()
	dir = t.TempDir()
	times = map[string]time.Time{
		"d/program": time.Unix(1_600_000_000, 123_456_789),
		"d/zero":    time.Unix(0, 0),
		"d/old":     time.Date(1960, 1, 1, 0, 0, 0, 999_999_999, time.UTC),
		"d":         time.Unix(1_500_000_000, 1),
	}
	if err := os.Mkdir(filepath.Join(dir, "d"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name := range times {
		if name == "d" {
			continue
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\necho started\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"d/program", "d/zero", "d/old", "d"} { // the directory last: its files change it
		if err := os.Chtimes(filepath.Join(dir, name), times[name], times[name]); err != nil {
			t.Fatal(err)
		}
	}
	return dir, times
}

// TestCopiesOfATree: times come through to the nanosecond by the mount and by the
// commands, programs can be started, and who copies a tree with all that belongs to it can
// delete the copy, and has no attribute of the mount in it.
func TestCopiesOfATree(t *testing.T) {
	t.Parallel()
	source, times := newOldTree(t)
	u := newUpOf(t, "file://"+source, nil, true, "--mount-opt", "file_mode=0555,dir_mode=0755")
	u.Args = append(u.Args, u.cacheOption("64MiB"))
	for range 2 { // and after the next mount
		u.start()
		u.run("ls", "/d") // it tells the masters that there is a directory, but not its time
		for name, want := range times {
			var e struct {
				MTime time.Time `json:"mtime"`
			}
			if u.query(&e, "stat", "/"+name); !e.MTime.Equal(want) {
				t.Errorf("stat: %s is of %v, want %v", name, e.MTime, want)
			}
		}
		copied := filepath.Join(t.TempDir(), "copy")
		if out, err := exec.CommandContext(t.Context(), "cp", "-a", u.MountPoint, copied).CombinedOutput(); err != nil {
			t.Fatalf("%v:\n%s", err, out)
		}
		for name, want := range times {
			info, err := os.Stat(filepath.Join(copied, name))
			if err != nil || !info.ModTime().Equal(want) {
				t.Errorf("the copy of %s: %v, %v, want a time of %v", name, info, err, want)
			}
			if n, err := unix.Listxattr(filepath.Join(copied, name), nil); n != 0 && err == nil {
				t.Errorf("the copy of %s has %d bytes of names of attributes", name, n)
			}
			if info.IsDir() && info.Mode().Perm() != 0o755 {
				t.Errorf("the owner of %s cannot delete what is in it: %v", name, info.Mode())
			}
		}
		out, err := exec.CommandContext(t.Context(), filepath.Join(u.MountPoint, "d/program")).Output()
		if err != nil || string(out) != "started\n" {
			t.Errorf("the program: %q, %v", out, err)
		}
		u.stop()
	}
}

// TestTailFollows has tail -F follow a file that is replaced by longer ones.
func TestTailFollows(t *testing.T) {
	t.Parallel()
	source := t.TempDir()
	lines := func(n int) string { return strings.Repeat("line\n", n) + "end " + string(rune('0'+n)) + "\n" }
	replace := func(n int) {
		next := filepath.Join(t.TempDir(), "next")
		if err := errors.Join(os.WriteFile(next, []byte(lines(n)), 0o600), os.Rename(next, filepath.Join(source, "log"))); err != nil {
			t.Fatal(err)
		}
	}
	replace(1)
	u := newUpOf(t, "file://"+source, nil, true, "--ufs-opt", "ttl=1s")
	u.Args = append(u.Args, u.cacheOption("64MiB"))
	u.start()
	defer u.stop()
	seen, err := os.Create(filepath.Join(t.TempDir(), "seen"))
	if err != nil {
		t.Fatal(err)
	}
	defer seen.Close()
	tail := exec.CommandContext(t.Context(), "tail", "-n", "+1", "-s", "0.1", "-F", filepath.Join(u.MountPoint, "log"))
	tail.Stdout = seen
	if err := tail.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = tail.Process.Kill()
		_ = tail.Wait() // it was killed
	}()
	want := ""
	for n := 1; n < 5; n++ {
		if n > 1 {
			replace(n)
		}
		want += lines(n)
		eventually(t, "tail shows the next version", func() error {
			if b, err := os.ReadFile(seen.Name()); err != nil || string(b) != want {
				return errors.Join(err, errors.New(string(b)))
			}
			return nil
		})
	}
}

// TestForbiddenFileIsLogged: a program that may not read a file is told so at each try,
// and the operator once, with the cause.
func TestForbiddenFileIsLogged(t *testing.T) {
	t.Parallel()
	source := t.TempDir()
	if err := os.Symlink("/etc/passwd", filepath.Join(source, "outside")); err != nil {
		t.Fatal(err)
	}
	u := newUpOf(t, "file://"+source, nil, true)
	u.Args = []string{u.cacheOption("64MiB")}
	u.start()
	for range 10 { // also when the directory was listed, which does not show the file
		if _, err := os.ReadFile(filepath.Join(u.MountPoint, "outside")); !errors.Is(err, unix.EACCES) {
			t.Errorf("a file outside of the under-store: %v, want EACCES", err)
		}
	}
	u.stop()
	if log := u.Log(); strings.Count(log, "errno=EACCES") != 1 || !strings.Contains(log, "path=/outside") {
		t.Error("the log has not one line about it")
	}
}
