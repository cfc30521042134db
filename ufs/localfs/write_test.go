package localfs

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/ufstest"
)

func writerFixture(dir string) ufstest.Fixture {
	return ufstest.Fixture{
		OpenWith: func(t testing.TB, options map[string]string) ufs.Store {
			t.Helper()
			s, err := Open(t.Context(), ufs.Config{URI: scheme + dir, Options: options})
			if err != nil {
				t.Fatal(err)
			}
			return s
		},
		Put: func(t testing.TB, path string, data []byte) {
			t.Helper()
			path = filepath.Join(dir, path)
			if err := errors.Join(os.WriteFile(path+"~", data, 0o600), os.Rename(path+"~", path)); err != nil {
				t.Fatal(err)
			}
		},
	}
}

func writing(t *testing.T, dir string) (ufstest.Writing, ufs.Attributes) {
	t.Helper()
	w := writerFixture(dir).Writing(t, nil)
	a, _ := ufs.As[ufs.Attributes](w.Store)
	return w, a
}

func wantOnDisk(t *testing.T, dir string, want ...string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil || !slices.EqualFunc(entries, want, func(e os.DirEntry, name string) bool { return e.Name() == name }) {
		t.Errorf("the directory has %v (%v), want %q", entries, err, want)
	}
}

func TestWriter(t *testing.T) {
	ufstest.RunWriter(t, func(t *testing.T) ufstest.Fixture { t.Helper(); return writerFixture(t.TempDir()) })
}

func TestWriteLinks(t *testing.T) {
	w, a := writing(t, t.TempDir())
	ctx, file, then := t.Context(), w.Create(t, "dir/f", "one"), time.Unix(1e9, 0)
	links := map[string]ufs.Info{}
	for name, target := range map[string]string{"dangling": "nothing", "loop": "loop", "to-dir": "dir", "to-file": "dir/f"} {
		info, err := a.Symlink(ctx, name, target, attr.Change{Mode: new(uint32(0)), MTime: &then})
		if err != nil || info.Attr.Link != target {
			t.Fatalf("Symlink = %+v, %v", info, err)
		}
		links[name] = info
	}
	w.Want(t, file, "one") // the attributes went to the link
	w.Want(t, links["dangling"], "")
	if got := links["dangling"].MTime; !got.Equal(then) {
		t.Errorf("the link is of %v", got)
	}
	w.WantNames(t, "", "dangling", "dir/", "loop", "to-dir/", "to-file")
	var all []string
	for info, err := range w.List(ctx, "", ufs.ListOptions{Recursive: true}) {
		ufstest.Must(t, err)
		all = append(all, info.Path)
	}
	if want := []string{"dir/f", "to-dir/f", "to-file"}; !slices.Equal(all, want) {
		t.Errorf("the recursive list has %q, want %q", all, want)
	}
	file.Tag = w.Write(t, ufstest.NewDraft("to-file"), file.Tag, "two").Tag
	for name, link := range links {
		moved, err := w.Rename(ctx, link, ufstest.NewDraft(name+"2"), ufs.Absent)
		if err != nil || moved.Attr.Link != link.Attr.Link {
			t.Fatalf("Rename of %s = %+v, %v", name, moved, err)
		}
		ufstest.Must(t, w.Remove(ctx, moved, false))
	}
	w.WantNames(t, "", "dir/")
	w.Want(t, file, "two")
}

func TestWritesStayBelowTheRoot(t *testing.T) {
	outside, ctx := t.TempDir(), t.Context()
	other, _ := writing(t, outside)
	theirs := other.Create(t, "f", "theirs")
	w, a := writing(t, t.TempDir())
	own, change := w.Create(t, "own", "x"), attr.Change{Mode: new(uint32(0o777)), MTime: new(time.Unix(1, 0))}
	for name, target := range map[string]string{"absolute": outside, "relative": "../" + filepath.Base(outside)} {
		_, err := a.Symlink(ctx, name, target, attr.Change{})
		ufstest.Must(t, err)
		behind := theirs
		behind.Path = name + "/f"
		only := func(_ ufs.Info, err error) error { return err }
		for i, err := range []error{
			w.Try(ctx, name+"/sub/new", ufs.Absent, "x"), w.Try(ctx, behind.Path, behind.Tag, "x"), w.Remove(ctx, behind, false),
			only(w.Mkdir(ctx, name+"/new", change)), only(a.SetAttr(ctx, behind.Path, change)), only(a.Symlink(ctx, name+"/new", "x", change)),
			only(w.Rename(ctx, behind, ufstest.NewDraft("new"), ufs.Absent)), only(w.Rename(ctx, own, ufstest.NewDraft(name+"/new"), ufs.Absent)),
		} {
			if !errors.Is(err, errs.Permission) {
				t.Errorf("change %d through the %s link: %v", i, name, err)
			}
		}
		link, err := a.Symlink(ctx, name+"-file", target+"/f", change)
		ufstest.Must(t, err)
		w.Want(t, w.Write(t, ufstest.NewDraft(link.Path), link.Tag, "ours"), "ours")
	}
	other.Want(t, theirs, "theirs")
	wantOnDisk(t, outside, "f")
}

func TestWriteTemporaryFiles(t *testing.T) {
	root, ctx := t.TempDir(), t.Context()
	w, _ := writing(t, root)
	d, dir := ufstest.NewDraft("dir/f"), ufs.Info{Path: "dir", Type: ufs.Dir}
	finish := w.Halfway(t, d, ufs.Absent)
	if err := w.Remove(ctx, dir, false); !errors.Is(err, errs.NotEmpty) {
		t.Errorf("removing a directory in which a file is written: %v", err)
	}
	ufstest.Must(t, w.Abandon(ctx, d))
	wantOnDisk(t, root+"/dir")
	again := w.Halfway(t, d, ufs.Absent)
	if finish() == nil {
		t.Error("an abandoned Put has committed the half of another one")
	}
	file := w.Write(t, d, ufs.Absent, "third")
	if again() == nil {
		t.Error("two Puts have made the same file")
	}
	w.Want(t, file, "third")
	ufstest.Must(t, w.Remove(ctx, file, false))
	ufstest.Must(t, os.WriteFile(root+"/dir/"+ufs.TempPrefix+"killed", nil, 0o600))
	ufstest.Must(t, w.Remove(ctx, dir, false))
	_, err := w.Probe(ctx)
	ufstest.Must(t, err)
	wantOnDisk(t, root)
}

func TestWriteOwners(t *testing.T) {
	root := t.TempDir()
	ufstest.Must(t, errors.Join(unix.Chmod(root, 0o777), unix.Chmod(filepath.Dir(root), 0o755)))
	w, a := writing(t, root)
	d, self := ufstest.NewDraft("theirs"), os.Getuid()
	d.Attr = attr.Change{UID: new(uint32(54321)), GID: new(uint32(54322)), Mode: new(uint32(0o444))}
	if self == 0 {
		next := w.Write(t, ufstest.NewDraft(d.Path), w.Write(t, d, ufs.Absent, "one").Tag, "two")
		if next.Attr.UID != 54321 || next.Attr.GID != 54322 {
			t.Errorf("the next version has %+v", next.Attr)
		}
		self = 65534
		runtime.LockOSThread() // the user of the file system is one of the thread
		defer runtime.UnlockOSThread()
		ufstest.Must(t, unix.Setfsuid(self))
		defer func() { ufstest.Must(t, unix.Setfsuid(0)) }()
	}
	d.Path = "dir/ours"
	if got := w.Write(t, d, ufs.Absent, "x").Attr; int(got.UID) != self || got.Mode != 0o444 {
		t.Errorf("the file of user %d has %+v", self, got)
	}
	if _, err := a.SetAttr(t.Context(), d.Path, d.Attr); !errors.Is(err, errs.Permission) {
		t.Errorf("chown by user %d: %v", self, err)
	}
}

func TestWriteToFullDisk(t *testing.T) {
	root := t.TempDir()
	if err := unix.Mount("tmpfs", root, "tmpfs", 0, "size=1m"); err != nil {
		t.Skipf("this user cannot mount a small file system: %v", err)
	}
	t.Cleanup(func() { ufstest.Must(t, unix.Unmount(root, unix.MNT_DETACH)) })
	w, _ := writing(t, root)
	old := w.Create(t, "f", "old")
	if err := w.Try(t.Context(), "f", old.Tag, strings.Repeat("x", 2<<20)); !errors.Is(err, errs.NoSpace) {
		t.Errorf("Put: %v", err)
	}
	w.Want(t, old, "old")
	d, whole := ufstest.NewDraft("f"), "old"+strings.Repeat("x", 2<<20)
	d.Appends = true
	if _, err := w.Put(t.Context(), d, old.Tag, strings.NewReader(whole), int64(len(whole))); !errors.Is(err, errs.NoSpace) {
		t.Errorf("an append: %v", err)
	}
	if got, _ := os.ReadFile(root + "/f"); string(got) != "old" {
		t.Errorf("a failed append leaves %d bytes", len(got))
	}
	wantOnDisk(t, root, "f")
}

func TestAppendKeepsTheInode(t *testing.T) {
	root := t.TempDir()
	w, _ := writing(t, root)
	w.Create(t, "log", "1")
	ufstest.Must(t, os.Link(root+"/log", root+"/second"))
	old, _, err := w.Current(t.Context(), "log")
	ufstest.Must(t, err)
	d := ufstest.NewDraft("log")
	d.Appends = true
	info, err := w.Put(t.Context(), d, old.Tag, strings.NewReader("12"), 2)
	ufstest.Must(t, err)
	w.Want(t, info, "12")
	if got, _ := os.ReadFile(root + "/second"); string(got) != "12" {
		t.Errorf("its other name has %q", got)
	}
}

// linked makes the file f with a second name and a mode.
func linked(t *testing.T, mode uint32) (w ufstest.Writing, root string, f ufs.Info) {
	t.Helper()
	root = t.TempDir()
	w, _ = writing(t, root)
	w.Create(t, "f", "the old one")
	ufstest.Must(t, errors.Join(os.Link(root+"/f", root+"/second"), unix.Chmod(root+"/f", mode)))
	f, _, err := w.Current(t.Context(), "f")
	ufstest.Must(t, err)
	return w, root, f
}

func TestOverwriteOfAHardLink(t *testing.T) {
	for sameFile, want := range map[bool]string{true: "new", false: "the old one"} {
		w, root, old := linked(t, 0o4755)
		d := ufstest.NewDraft("f")
		d.SameFile = sameFile
		info := w.Write(t, d, old.Tag, "new")
		w.Want(t, info, "new")
		if got, _ := os.ReadFile(root + "/second"); string(got) != want {
			t.Errorf("with SameFile %t, its other name has %q", sameFile, got)
		}
		if _, id, err := w.Current(t.Context(), "f"); id != d.ID || info.Attr.Mode != 0o755 {
			t.Errorf("it is of draft %q, with mode %o: %v", id, info.Attr.Mode, err)
		}
		wantOnDisk(t, root, "f", "second")
	}
}

func TestOverwriteOfALockedHardLink(t *testing.T) {
	w, root, old := linked(t, 0o644)
	other, err := os.Open(root + "/second")
	ufstest.Must(t, err)
	defer other.Close()
	ufstest.Must(t, unix.FcntlFlock(other.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK}))
	d := ufstest.NewDraft("f")
	d.SameFile = true
	if _, err := w.Put(t.Context(), d, old.Tag, strings.NewReader("new"), 3); !errors.Is(err, errs.Busy) {
		t.Errorf("Put: %v", err)
	}
	w.Want(t, old, "the old one")
	d.Appends = true
	w.Want(t, w.Write(t, d, old.Tag, "the old one!"), "the old one!")
}

// during is a body that calls a function when it is read.
type during func()

func (d during) ReadAt(p []byte, _ int64) (int, error) {
	d()
	return copy(p, strings.Repeat("x", len(p))), nil
}

func TestDuringAWriteInPlace(t *testing.T) {
	w, _, old := linked(t, 0o4755)
	d := ufstest.NewDraft("f")
	d.Appends = true
	info, err := w.Put(t.Context(), d, old.Tag, during(func() {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := w.Try(ctx, "neighbor", ufs.Absent, "x"); err != nil {
			t.Errorf("a write in the same directory: %v", err)
		}
		half, _, err := w.Current(ctx, "second")
		ufstest.Must(t, err)
		object := ufs.Object{Path: half.Path, Tag: half.Tag, Length: half.Size}
		if _, err := w.Read(ctx, object, block.Extent{Length: 1}); !errors.Is(err, errs.Stale) {
			t.Errorf("a read of the unfinished file: %v", err)
		}
		ctx, cancel = context.WithTimeout(ctx, 20*time.Millisecond)
		defer cancel()
		if err := w.Remove(ctx, half, false); !errors.Is(err, errs.Timeout) {
			t.Errorf("a removal has not waited: %v", err)
		}
	}), old.Size+1)
	ufstest.Must(t, err)
	if w.Want(t, info, "the old onex"); info.Attr.Mode != 0o755 {
		t.Errorf("its mode is %o", info.Attr.Mode)
	}
}
