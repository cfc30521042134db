package e2e_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/testenv"
	"millrace/test/disk"
)

// newTree is a cluster over a local directory with so many files of that size.
func newTree(t *testing.T, files int, size int64) *up {
	t.Helper()
	dir := t.TempDir()
	for i := range files {
		name := filepath.Join(dir, treeFile(i))
		err := os.MkdirAll(filepath.Dir(name), 0o700)
		if err == nil {
			err = os.WriteFile(name, content(treeFile(i), size), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	u := newUpOf(t, "file://"+dir, nil, false, "--memory", "0")
	u.start()
	return u
}

func treeFile(i int) string { return fmt.Sprintf("d%02d/f%05d", i/100, i) }

// check compares the files of a tree that are at dir, and returns how many.
func checkTree(t *testing.T, dir string, files int, size int64) (there int) {
	t.Helper()
	for i := range files {
		switch err := compareFile(filepath.Join(dir, treeFile(i)), treeFile(i), size); {
		case err == nil:
			there++
		case !errors.Is(err, fs.ErrNotExist):
			t.Error(err)
		}
	}
	return there
}

// temporaries returns the files at and below dir that are no part of a tree.
func temporaries(t *testing.T, dir string) (names []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(p string, e fs.DirEntry, err error) error {
		if err == nil && strings.HasPrefix(e.Name(), ".") {
			names = append(names, p)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
	return names
}

// TestGetOntoFailingDisk copies to a disk that takes everything and cannot keep
// it: the kernel finds that out when the program has long written. What is there
// afterwards is right, and the next run copies the rest.
func TestGetOntoFailingDisk(t *testing.T) {
	testenv.Require(t, testenv.Mounts)
	const files, size = 60, 1 << 20
	u := newTree(t, files, size)
	small, err := disk.NewSmall(filepath.Join(t.TempDir(), "small"), files/3*size)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := small.Close(); err != nil {
			t.Error(err)
		}
	}()
	image, err := disk.NewImage(t.Context(), filepath.Join(small.Dir, "image"), filepath.Join(t.TempDir(), "ext4"), 4*files*size)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := image.Close(); err != nil {
			t.Error(err)
		}
	}()
	out := filepath.Join(image.Dir, "out")
	if _, err := u.try("get", "-r", "/", out); err == nil {
		t.Error("get succeeded, and not all is on the disk")
	}
	if err := unix.Mount("tmpfs", small.Dir, "tmpfs", unix.MS_REMOUNT, fmt.Sprintf("size=%d", 5*files*size)); err != nil {
		t.Fatal(err)
	}
	restore := func() {
		t.Helper()
		if err := image.Restore(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	restore()
	if there := checkTree(t, out, files, size); there == files {
		t.Error("all files are there: the disk did not fail")
	}
	u.run("get", "-r", "/", out)
	restore()
	if there := checkTree(t, out, files, size); there != files {
		t.Errorf("%d files are there after the second run, want %d", there, files)
	}
	if left := temporaries(t, out); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

// TestGetOntoFullDisk names one cause, and not every file.
func TestGetOntoFullDisk(t *testing.T) {
	t.Parallel()
	const files, size, fit = 300, 128 << 10, 16
	u := newTree(t, files, size)
	dir := mountFS(t, "tmpfs", fmt.Sprint("size=", fit*size+size/2))
	_, err := u.try("get", "-r", "/", dir)
	if err == nil || strings.Count(err.Error(), "no space left on device") != 1 {
		t.Errorf("%v; want one word about the space", err)
	}
	if there := checkTree(t, dir, files, size); there != fit {
		t.Errorf("%d files are there, want the %d that fit", there, fit)
	}
	if left := temporaries(t, dir); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

// TestGetFilesThatDoNotFitTogether: the files in progress fill the disk before any of
// them is complete. As many as fit are copied, and each of the others is named.
func TestGetFilesThatDoNotFitTogether(t *testing.T) {
	t.Parallel()
	const files, size, fit = 8, 6 << 20, 2
	u := newTree(t, files, size)
	dir := mountFS(t, "tmpfs", fmt.Sprint("size=", fit*size+size/2))
	_, err := u.try("get", "-r", "/", dir)
	if err == nil || strings.Count(err.Error(), "no space left on device") != files-fit {
		t.Errorf("%v; want %d files to be named", err, files-fit)
	}
	if there := checkTree(t, dir, files, size); there != fit {
		t.Errorf("%d files are there, want the %d that fit", there, fit)
	}
}

// TestGetKilled: kill -9 leaves whole files alone, and the next run copies only
// the others.
func TestGetKilled(t *testing.T) {
	t.Parallel()
	const files, size = 1500, 10 << 10
	u := newTree(t, files, size)
	out := filepath.Join(t.TempDir(), "out")
	cmd := exec.CommandContext(t.Context(), binary, "get", "-r", "/", out)
	cmd.Env = append(os.Environ(), "MILLRACE_MASTERS="+u.masters)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	first := filepath.Join(out, treeFile(0))
	var before fs.FileInfo
	eventually(t, "a file has landed", func() (err error) { before, err = os.Stat(first); return err })
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait() // it was killed
	if left := temporaries(t, out); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
	t.Logf("%d of %d files were copied before the end", checkTree(t, out, files, size), files)
	u.run("get", "-r", "/", out)
	if there := checkTree(t, out, files, size); there != files {
		t.Errorf("%d files are there, want %d", there, files)
	}
	if after, err := os.Stat(first); err != nil || !os.SameFile(before, after) {
		t.Errorf("a file that was there was copied again: %v", err)
	}
}
