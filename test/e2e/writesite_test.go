package e2e_test

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/test/harness"
)

// site is a directory in a writable mount, and a way to the under-store past Millrace.
type site struct {
	t      *testing.T
	up     *up
	dir    string // below the mount point
	s3     *store // nil if the under-store is a local directory
	local  string
	native bool
}

// newSite starts a cluster that writes through to an under-store of a kind: s3 or local.
func newSite(t *testing.T, kind string, args ...string) *site {
	t.Helper()
	s := &site{t: t}
	args = append(args, "--ufs-opt", "write=through")
	if kind == "s3" {
		s.s3 = newStore(t)
		s.up = newUp(t, s.s3, true, args...)
	} else {
		s.local = t.TempDir()
		s.up = newUpOf(t, "file://"+s.local, nil, true, args...)
	}
	s.up.Args = append(s.up.Args, s.up.cacheOption("2GiB"))
	s.up.start()
	return s
}

// onEachStore runs each case in a directory of its own, on one cluster for each kind of
// under-store.
func onEachStore(t *testing.T, cases map[string]func(*site), args ...string) {
	t.Helper()
	for _, kind := range []string{"s3", "local"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			top := newSite(t, kind, args...)
			for _, name := range slices.Sorted(maps.Keys(cases)) {
				t.Run(name, func(t *testing.T) {
					s := *top
					s.t, s.dir = t, name
					s.ok(os.Mkdir(s.path(""), 0o755))
					cases[name](&s)
				})
			}
			top.up.stop()
		})
	}
}

// mountAgain returns the same directory in another mount of the cluster.
func (s *site) mountAgain(options string, args ...string) *site {
	s.t.Helper()
	point := s.up.addMount(s.t, append([]string{"-o", options}, args...)...)
	other := *s
	other.up = &up{s.up.cli, &harness.Up{Process: &harness.Process{MountPoint: point}}}
	return &other
}

func (s *site) path(name string) string { return filepath.Join(s.up.MountPoint, s.dir, name) }

func (s *site) ok(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) fails(err, want error) {
	s.t.Helper()
	if !errors.Is(err, want) {
		s.t.Fatalf("got %v, want %v", err, want)
	}
}

// open opens a file until the test's end, and writes text to it.
func (s *site) open(name string, flags int, text string) *os.File {
	s.t.Helper()
	f, err := os.OpenFile(s.path(name), flags, 0o644)
	s.ok(err)
	s.t.Cleanup(func() { f.Close() })
	if text != "" {
		s.write(f, text)
	}
	return f
}

func (s *site) create(name, text string) *os.File {
	s.t.Helper()
	return s.open(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, text)
}

func (s *site) write(f *os.File, text string) {
	s.t.Helper()
	_, err := f.WriteString(text)
	s.ok(err)
}

// reads requires that an open file has a text.
func (s *site) reads(f *os.File, want string) {
	s.t.Helper()
	s.ok(yields(f.Name(), io.NewSectionReader(f, 0, 1<<40), want))
}

// yields says whether a reader has a text up to its end.
func yields(name string, r io.Reader, want string) error {
	got := bytes.NewBuffer(make([]byte, 0, len(want)+bytes.MinRead))
	if _, err := got.ReadFrom(r); err != nil {
		return err
	}
	return sameText(name, got.Bytes(), want)
}

func sameText(name string, got []byte, want string) error {
	if string(got) != want {
		return fmt.Errorf("%s has %d bytes %.40q, want %d bytes %.40q", name, len(got), got, len(want), want)
	}
	return nil
}

// shows says whether a file of the mount has a text.
func (s *site) shows(name, want string) error {
	got, err := os.ReadFile(s.path(name))
	return cmp.Or(err, sameText(name, got, want))
}

// stores says whether a file of the under-store has a text.
func (s *site) stores(name, want string) error {
	key := filepath.Join(s.dir, name)
	if s.s3 == nil {
		got, err := os.ReadFile(filepath.Join(s.local, key))
		return cmp.Or(err, sameText("the stored "+key, got, want))
	}
	object, err := s.s3.S3.Client().GetObject(s.t.Context(), &awss3.GetObjectInput{Bucket: &s.s3.Name, Key: &key})
	if _, missing := errors.AsType[*types.NoSuchKey](err); missing {
		return fmt.Errorf("the stored %s: %w", key, os.ErrNotExist)
	} else if err != nil {
		return err
	}
	defer object.Body.Close()
	return yields("the stored "+key, object.Body, want)
}

// has requires a text in the under-store and in the mount, at once.
func (s *site) has(name, want string) {
	s.t.Helper()
	s.ok(errors.Join(s.stores(name, want), s.shows(name, want)))
}

func (s *site) lacks(name string) {
	s.t.Helper()
	s.fails(s.stores(name, ""), os.ErrNotExist)
	s.fails(s.shows(name, ""), os.ErrNotExist)
}

// plant puts a file into the under-store, unknown to Millrace.
func (s *site) plant(name, text string) {
	s.t.Helper()
	key := filepath.Join(s.dir, name)
	if s.s3 != nil {
		s.s3.Put(s.t, key, []byte(text))
		return
	}
	next := filepath.Join(s.t.TempDir(), "next")
	s.ok(errors.Join(os.WriteFile(next, []byte(text), 0o644), os.Rename(next, filepath.Join(s.local, key))))
}

// seed is plant for files that the mount is to find, but no worker has.
func (s *site) seed(text string, names ...string) {
	s.t.Helper()
	for _, name := range names {
		s.plant(name, text)
	}
	_, err := s.up.try("sync", "/"+s.dir)
	s.ok(err)
}

// command returns a script that runs in the directory. $T is a directory on a local disk.
func (s *site) command(script string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), "bash", append([]string{"-euxo", "pipefail", "-c", `cd "$0"; ` + script, s.path("")}, args...)...)
	home := s.t.TempDir()
	cmd.Env = append(os.Environ(), "T="+home, "HOME="+home, "LC_ALL=C")
	return cmd
}

func (s *site) sh(script string, args ...string) {
	s.t.Helper()
	if out, err := s.command(script, args...).CombinedOutput(); err != nil {
		s.t.Fatalf("%v:\n%s", err, out)
	}
}

// allStored requires that the under-store has each file that the mount shows.
func (s *site) allStored() {
	s.t.Helper()
	s.ok(filepath.WalkDir(s.path(""), func(p string, e os.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		shown, err := os.ReadFile(p)
		return cmp.Or(err, s.stores(strings.TrimPrefix(p, s.path("")+"/"), string(shown)))
	}))
}
