package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// otherMounts are mounts that see each change of a site as soon as its call has returned.
type otherMounts []*site

func (all otherMounts) have(name, text string) {
	for _, m := range all {
		m.t.Helper()
		if info, err := os.Stat(m.path(name)); err != nil || info.Size() != int64(len(text)) {
			m.t.Fatalf("stat %s: %v, %v; want %d bytes", name, info, err, len(text))
		}
		m.ok(m.shows(name, text))
	}
}

func (all otherMounts) lack(names ...string) {
	for _, m := range all {
		m.t.Helper()
		for _, name := range names {
			_, err := os.Stat(m.path(name))
			m.fails(err, os.ErrNotExist)
			m.fails(m.shows(name, ""), os.ErrNotExist)
		}
	}
}

func (all otherMounts) list(dir string, want ...string) {
	for _, m := range all {
		m.t.Helper()
		entries, err := os.ReadDir(m.path(dir))
		if err != nil || !slices.EqualFunc(entries, want, func(e os.DirEntry, name string) bool { return e.Name() == name }) {
			m.t.Fatalf("%s has %v, want %q: %v", dir, entries, want, err)
		}
	}
}

// TestCloseToOpen: each check also leaves its answers in the caches for the next change to outdate.
func TestCloseToOpen(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"s3", "local"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, kind)
			others := otherMounts{s.mountAgain("rw"), s.mountAgain("ro")}
			closeToOpenOfFiles(s, others)
			closeToOpenOfDirectories(s, others)
			if kind == "local" {
				closeToOpenOfAttributes(s, others)
			}
			timesOfDirectories(s, others)
		})
	}
}

func closeToOpenOfFiles(s *site, others otherMounts) {
	others.lack("f", "tmp")
	s.put("f", "new")
	others.have("f", "new")
	for i := range 3 {
		for _, m := range others {
			m.open("f", os.O_RDONLY, "")
		}
		text := fmt.Sprint("under readers ", 1<<(4*i))
		s.put("f", text)
		others.have("f", text)
	}
	f := s.create("tmp", "synced")
	s.ok(f.Sync())
	others.have("tmp", "synced")
	s.ok(f.Close())
	s.ok(os.Rename(s.path("tmp"), s.path("f")))
	others.have("f", "synced")
	others.lack("tmp")
	others.list("", "f")
	s.ok(os.Remove(s.path("f")))
	others.lack("f")
	others.list("")
}

func closeToOpenOfDirectories(s *site, others otherMounts) {
	others.lack("d")
	s.ok(os.Mkdir(s.path("d"), 0o755))
	others.list("d")
	others.lack("d/a/b/f")
	source := filepath.Join(s.t.TempDir(), "f")
	s.ok(os.WriteFile(source, []byte("put"), 0o644))
	s.up.run("put", source, "/d/a/b/f")
	others.have("d/a/b/f", "put")
	others.list("d", "a")
	others.lack("d/moved")
	s.up.run("mv", "/d/a", "/d/moved")
	others.lack("d/a/b/f")
	others.have("d/moved/b/f", "put")
	s.up.run("rm", "-r", "/d/moved")
	others.lack("d/moved/b/f", "d/moved")
	s.ok(os.Remove(s.path("d")))
	others.lack("d")
}

func closeToOpenOfAttributes(s *site, others otherMounts) {
	for _, version := range []string{"1", "22"} {
		s.ok(os.Mkdir(s.path("next"), 0o755))
		s.put("next/"+version, version)
		s.ok(os.Symlink(version, s.path("next/link")))
		if version != "1" {
			s.ok(os.Rename(s.path("current"), s.path("previous")))
		}
		s.ok(os.Rename(s.path("next"), s.path("current")))
		others.have("current/link", version)
	}
	for _, name := range []string{"current/22", "current"} {
		for _, mode := range []os.FileMode{0o700, 0o750} {
			s.ok(os.Chmod(s.path(name), mode))
			for _, m := range others {
				if info, err := os.Stat(m.path(name)); err != nil || info.Mode().Perm() != mode {
					s.t.Fatalf("%s is %v, want mode %v: %v", name, info, mode, err)
				}
			}
		}
	}
}
