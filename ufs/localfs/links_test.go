package localfs

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"millrace/internal/errs"
	"millrace/internal/mountinfo"
	"millrace/internal/nspath"
	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/ufstest"
)

// link makes a symbolic link and the directories above it.
func link(t *testing.T, target, name string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(target, name); err != nil {
		t.Fatal(err)
	}
}

// listed returns the paths of a recursive list, and what it leaves out.
func listed(t *testing.T, s ufs.Store, dir string, opts ufs.ListOptions) (paths, leftOut []string) {
	t.Helper()
	opts.LeftOut = func(o ufs.LeftOut) { leftOut = append(leftOut, o.Path) }
	for info, err := range s.List(t.Context(), dir, opts) {
		if err != nil {
			t.Fatalf("List(%q): %v", dir, err)
		}
		paths = append(paths, info.Path)
	}
	return paths, leftOut
}

// served reports whether a file can be looked at and read, with these bytes.
func served(t *testing.T, s ufs.Store, path, want string) {
	t.Helper()
	info, err := s.Stat(t.Context(), path)
	if err != nil {
		t.Errorf("%s: %v", path, err)
		return
	}
	got, err := readAll(t.Context(), s, ufs.Object{Path: path, Tag: info.Tag, Length: info.Size})
	if err != nil || string(got) != want {
		t.Errorf("%s: %q, %v", path, got, err)
	}
}

// TestAbsoluteLinks has links that name the served directory in all the ways in
// which this host knows it: what they lead to is served like that of a relative
// link.
func TestAbsoluteLinks(t *testing.T) {
	base := t.TempDir()
	dir := filepath.Join(base, "disk", "data")
	put(t, dir, "v2/1", []byte("one"))
	put(t, base, "else/1", []byte("secret"))
	link(t, dir, filepath.Join(base, "data"))
	link(t, "disk", filepath.Join(base, "mnt"))
	link(t, filepath.Join(dir, "v2"), filepath.Join(base, "else", "back"))
	for name, target := range map[string]string{
		"abs":       dir + "/v2",
		"file":      dir + "/v2/1",
		"alias":     base + "/data/v2",
		"aliases":   base + "/mnt/data//v2/",
		"chain":     dir + "/abs",
		"up":        dir + "/v2/../v2",
		"out-in":    "../data/v2",
		"out-in-2":  "../../data/v2",
		"root":      dir,
		"v2/top":    base + "/data",
		"leaves":    base + "/else",
		"leaves-2":  dir + "/../../else/1",
		"leaves-3":  dir + "/v2/../../../else/1",
		"beside":    dir + "2/v2",
		"back":      base + "/else/back", // names something outside on its way
		"loop":      dir + "/loop",
		"elsewhere": "/proc/self/cwd",
	} {
		link(t, target, filepath.Join(dir, name))
	}
	for _, uri := range []string{dir, base + "/data", base + "/mnt/data", dir + "/v2/../"} {
		s := openDir(t, uri)
		for _, path := range []string{
			"v2/1", "abs/1", "file", "alias/1", "aliases/1", "chain/1", "up/1", "out-in/1", "out-in-2/1", "root/abs/1", "v2/top/alias/1",
		} {
			served(t, s, path, "one")
		}
		for path, want := range map[string]errs.Kind{
			"leaves": errs.Permission, "leaves/1": errs.Permission, "leaves-2": errs.Permission, "leaves-3": errs.Permission,
			"beside": errs.Permission, "back": errs.Permission, "elsewhere": errs.Permission, "loop": errs.NotFound, "abs/none": errs.NotFound,
		} {
			if _, err := s.Stat(t.Context(), path); errs.KindOf(err) != want {
				t.Errorf("%s: Stat(%q): %v, want %v", uri, path, err, want)
			}
		}
		files, leftOut := listed(t, s, "", ufs.ListOptions{Recursive: true})
		if diff := cmp.Diff([]string{
			"abs/1", "alias/1", "aliases/1", "chain/1", "file", "out-in-2/1", "out-in/1", "up/1", "v2/1",
		}, files); diff != "" {
			t.Error(diff)
		}
		if diff := cmp.Diff([]string{
			"abs/top", "alias/top", "aliases/top", "back", "beside", "chain/top", "elsewhere", "leaves", "leaves-2", "leaves-3",
			"loop", "out-in-2/top", "out-in/top", "root", "up/top", "v2/top",
		}, leftOut); diff != "" {
			t.Error(diff)
		}
	}
}

// TestLooksUpAsTheKernelDoes makes links of names at random. What is found is what
// the kernel finds, and below the served directory; and what the kernel finds
// there is found, unless the way leads through a directory outside.
func TestLooksUpAsTheKernelDoes(t *testing.T) {
	top, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	rapid.Check(t, func(rt *rapid.T) {
		base := filepath.Join(top, "base")
		defer os.RemoveAll(base)
		dir := filepath.Join(base, "up", "root")
		put(t, dir, "a/b/f", nil)
		put(t, dir, "b/a/f", nil)
		put(t, base, "else/a/f", nil)
		link(t, "up/root", filepath.Join(base, "alias"))
		names := rapid.SampledFrom([]string{"a", "b", "f", "x", "y", "z", "..", "..", ".", "root", "up", "alias", "else"})
		start := rapid.SampledFrom([]string{"", "", "", base + "/", dir + "/", base + "/alias/", "/"})
		through := false
		for _, name := range []string{"x", "a/y", "b/a/z"} {
			target := start.Draw(rt, "start") + strings.Join(rapid.SliceOfN(names, 1, 5).Draw(rt, "target"), "/")
			through = through || strings.Contains(target, "else")
			link(t, target, filepath.Join(dir, name))
		}
		tree, err := openTree(dir)
		if err != nil {
			rt.Fatal(err)
		}
		defer tree.close()
		for range 20 {
			name := strings.Join(rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "f", "x", "y", "z"}), 1, 5).Draw(rt, "name"), "/")
			got, err := tree.stat(name, 0)
			place, placeErr := filepath.EvalSymlinks(filepath.Join(dir, name))
			inside := nspath.Within(place, dir)
			if placeErr != nil || !inside {
				if err == nil {
					rt.Fatalf("%s is found, and leads to %q, %v", name, place, placeErr)
				}
				continue
			}
			want, wantErr := statAt(unix.AT_FDCWD, place, 0)
			if wantErr != nil {
				rt.Fatal(wantErr)
			}
			if err == nil && got != want || err != nil && !through {
				rt.Fatalf("%s, which leads to %s, is %+v, %v; want %+v", name, place, got, err, want)
			}
		}
	})
}

// TestBindMounts serves a directory that is mounted a second time: links name
// it by both mount points, and by none that another mount hides.
func TestBindMounts(t *testing.T) {
	testenv.Require(t, testenv.Mounts)
	base, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	disk, data, hidden, other := filepath.Join(base, "disk 1"), filepath.Join(base, "data"), filepath.Join(base, "hidden"), filepath.Join(base, "other")
	put(t, disk, "sub/v2/1", []byte("one"))
	put(t, other, "v2/1", []byte("other"))
	bind := func(from, to string) {
		t.Helper()
		if err := os.MkdirAll(to, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mount(from, to, "", unix.MS_BIND, ""); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := unix.Unmount(to, unix.MNT_DETACH); err != nil {
				t.Error(err)
			}
		})
	}
	bind(disk+"/sub", data)
	bind(disk+"/sub", hidden)
	bind(other, hidden)
	link(t, data+"/v2", disk+"/sub/by-mount")
	link(t, disk+"/sub/v2", disk+"/sub/by-disk")
	link(t, hidden+"/v2", disk+"/sub/by-hidden")
	for _, uri := range []string{data, disk + "/sub"} {
		s := openDir(t, uri)
		served(t, s, "by-mount/1", "one")
		served(t, s, "by-disk/1", "one")
		if _, err := s.Stat(t.Context(), "by-hidden/1"); !errors.Is(err, errs.Permission) {
			t.Errorf("by the name of another mount: %v", err)
		}
	}
}

// TestSwappedLinks replaces a directory by links that lead out, again and again,
// while it is looked at, read and listed.
func TestSwappedLinks(t *testing.T) {
	base := t.TempDir()
	dir := filepath.Join(base, "root")
	put(t, dir, "d/sub/f", []byte("inside"))
	const secret = "the secret"
	put(t, base, "outside/sub/f", []byte(secret))
	put(t, dir, "v2/sub/f", []byte("inside"))
	link(t, filepath.Join(dir, "v2"), filepath.Join(dir, "in"))
	link(t, "../outside", filepath.Join(dir, "out"))
	link(t, filepath.Join(base, "outside"), filepath.Join(dir, "abs"))
	var g errgroup.Group
	stop := make(chan struct{})
	g.Go(func() error {
		for {
			for _, other := range []string{"out", "in", "abs"} {
				select {
				case <-stop:
					return nil
				default:
				}
				if err := unix.Renameat2(unix.AT_FDCWD, dir+"/d", unix.AT_FDCWD, dir+"/"+other, unix.RENAME_EXCHANGE); err != nil {
					return err
				}
			}
		}
	})
	s := openDir(t, dir)
	inside, refused := 0, 0
	for i := 0; i < 2000 || (inside == 0 || refused == 0) && i < 1<<20; i++ {
		info, err := s.Stat(t.Context(), "d/sub/f")
		switch {
		case err == nil && info.Size == int64(len(secret)):
			t.Fatal("looked at what is outside")
		case errors.Is(err, errs.Permission):
			refused++
			continue
		case err != nil:
			continue
		}
		got, err := readAll(t.Context(), s, ufs.Object{Path: "d/sub/f", Tag: info.Tag, Length: info.Size})
		if string(got) != "inside" && len(got) > 0 {
			t.Fatal("read what is outside")
		}
		if err == nil {
			inside++
		}
		for found, err := range s.List(t.Context(), "d", ufs.ListOptions{Recursive: true}) {
			if err == nil && found.Size == int64(len(secret)) {
				t.Fatal("listed what is outside")
			}
		}
	}
	close(stop)
	if err := g.Wait(); err != nil {
		t.Error(err)
	}
	if inside == 0 || refused == 0 {
		t.Errorf("read %d times, refused %d times", inside, refused)
	}
}

func TestParseMounts(t *testing.T) {
	table := `22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
40 22 8:2 / /mnt/disk\0401 rw - xfs /dev/sdb rw
41 22 8:2 /a\134b /data rw - xfs /dev/sdb rw
42 22 8:2 / /mnt/twice rw - xfs /dev/sdb rw
43 22 0:50 / /mnt/twice rw - nfs4 server:/ rw
short line
`
	mounts := mountinfo.Parse(table)
	if len(mounts) != 5 || mounts[1].Point != "/mnt/disk 1" || mounts[2].Root != `/a\b` {
		t.Fatalf("%+v", mounts)
	}
	for dir, want := range map[string][]string{
		"/data/x":          {"/data/x", `/mnt/disk 1/a\b/x`},
		`/mnt/disk 1/a\b`:  {`/mnt/disk 1/a\b`, "/data"},
		"/mnt/disk 1/else": {"/mnt/disk 1/else"},
		"/mnt/twice":       {"/mnt/twice"},
		"/srv":             {"/srv"},
		"/":                {"/"},
	} {
		if diff := cmp.Diff(want, aliases(mounts, dir)); diff != "" {
			t.Errorf("%s: %s", dir, diff)
		}
	}
	if got := aliases(nil, "/x"); len(got) != 1 {
		t.Errorf("without mounts: %v", got)
	}
}

// A link gives nobody what the directories on the way to its target would not.
func TestModesBehindLinks(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"open/f", "closed/f", "closed/d/f", "group/f"} {
		put(t, dir, name, nil)
		ufstest.Must(t, errors.Join(os.Chmod(filepath.Join(dir, name), 0o644), os.Chmod(filepath.Dir(filepath.Join(dir, name)), 0o755)))
	}
	ufstest.Must(t, errors.Join(os.Chmod(dir+"/closed", 0o700), os.Chmod(dir+"/group", 0o750)))
	links := []struct {
		name, target string
		mode         uint32
	}{
		{"to-open", "open/f", 0o644},
		{"to-group", "group/f", 0o640},
		{"open/up", "../closed/d/f", 0o600},
		{"absolute", dir + "/closed/f", 0o600},
		{"to-d", "closed/d", 0o700},
		{"through", "to-d/f", 0o600},
		{"chain", "open/up", 0o600},
		{"closed/d/inside", "../f", 0o644}, // whoever reaches it has passed the directory
	}
	s := openDir(t, dir)
	for _, l := range links {
		link(t, l.target, filepath.Join(dir, l.name))
		info, err := s.Stat(t.Context(), l.name)
		ufstest.Must(t, err)
		seen := []ufs.Info{info}
		parent, name := ufs.Split(l.name)
		for listed, err := range s.List(t.Context(), parent, ufs.ListOptions{Prefix: name}) {
			ufstest.Must(t, err)
			seen = append(seen, listed)
		}
		for _, i := range seen {
			if a := i.Attr; len(seen) != 2 || a.Mode != l.mode || a.Via != l.target || a.Link != "" {
				t.Errorf("%s, one of %d answers, has %+v; want mode %o", l.name, len(seen), a, l.mode)
			}
		}
	}
}
