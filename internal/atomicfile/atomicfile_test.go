package atomicfile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"
	"golang.org/x/sys/unix"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func newWriter(t *testing.T, dir string, anonymous bool) *Writer {
	t.Helper()
	w, err := New(dir)
	if err != nil {
		t.Fatal(err)
	}
	w.anonymous = w.anonymous && anonymous
	return w
}

// both runs a test with files that have no name until they are committed, and with
// temporary names.
func both(t *testing.T, test func(t *testing.T, anonymous bool)) {
	t.Helper()
	for _, anonymous := range []bool{true, false} {
		t.Run(fmt.Sprintf("anonymous=%t", anonymous), func(t *testing.T) { test(t, anonymous) })
	}
}

// commit writes a file and returns what becomes of it.
func commit(t *testing.T, w *Writer, path, content string, mtime time.Time) error {
	t.Helper()
	f, err := w.Create(path, 0o666)
	if err != nil {
		return err
	}
	if _, err := f.Write([]byte(content)); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	f.Commit(t.Context(), mtime, func(err error) { done <- err })
	return <-done
}

func names(t *testing.T, dir string) []string {
	t.Helper()
	var list []string
	err := filepath.WalkDir(dir, func(p string, _ fs.DirEntry, err error) error {
		if p != dir {
			list = append(list, strings.TrimPrefix(p, dir+"/"))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return list
}

func TestCommit(t *testing.T) {
	both(t, func(t *testing.T, anonymous bool) {
		t.Helper()
		dir := t.TempDir()
		w := newWriter(t, dir, anonymous)
		name, mtime := filepath.Join(dir, "a/b/f"), time.UnixMilli(1_700_000_000_123)
		for _, content := range []string{"one", "another"} { // the second takes the place of the first
			if there, err := w.UpToDate(name, int64(len(content)), mtime); there || err != nil {
				t.Errorf("before: %t, %v", there, err)
			}
			if err := commit(t, w, name, content, mtime); err != nil {
				t.Fatal(err)
			}
			if got, err := os.ReadFile(name); string(got) != content || err != nil {
				t.Errorf("%q, %v", got, err)
			}
		}
		for what, tc := range map[string]struct {
			size  int64
			mtime time.Time
			want  bool
		}{
			"the same":     {7, mtime, true},
			"another size": {8, mtime, false},
			"another time": {7, mtime.Add(time.Millisecond), false},
			"no time":      {7, time.Time{}, false},
		} {
			if got, err := w.UpToDate(name, tc.size, tc.mtime); got != tc.want || err != nil {
				t.Errorf("%s: %t, %v", what, got, err)
			}
		}
		if err := w.Close(); err != nil {
			t.Error(err)
		}
		ordinary := filepath.Join(t.TempDir(), "f")
		if err := os.WriteFile(ordinary, nil, 0o666); err != nil {
			t.Fatal(err)
		}
		want, err := os.Stat(ordinary)
		got, err2 := os.Stat(name)
		if err != nil || err2 != nil || got.Mode() != want.Mode() {
			t.Errorf("mode %v, want %v; %v, %v", got, want, err, err2)
		}
		if diff := cmp.Diff([]string{"a", "a/b", "a/b/f"}, names(t, dir)); diff != "" {
			t.Errorf("(-want +got)\n%s", diff)
		}
	})
}

// TestTimes: what a file system does not keep of a time is not compared.
func TestTimes(t *testing.T) {
	dir := t.TempDir()
	w := newWriter(t, dir, true)
	defer w.Close()
	name := filepath.Join(dir, "f")
	kept := time.Unix(1_700_000_000, 0)
	if err := commit(t, w, name, "x", kept); err != nil {
		t.Fatal(err)
	}
	for granularity, want := range map[time.Duration]bool{time.Millisecond: false, time.Second: false, 2 * time.Second: true} {
		w.granularity = granularity
		if got, err := w.UpToDate(name, 1, kept.Add(1500*time.Millisecond)); got != want || err != nil {
			t.Errorf("%v: %t, %v", granularity, got, err)
		}
	}
}

// TestRefused: what cannot be where it should says so, leaves nothing behind, and
// does not keep others.
func TestRefused(t *testing.T) {
	both(t, func(t *testing.T, anonymous bool) {
		t.Helper()
		dir := t.TempDir()
		w := newWriter(t, dir, anonymous)
		if err := commit(t, w, filepath.Join(dir, "file"), "x", time.Time{}); err != nil {
			t.Fatal(err)
		}
		if err := os.Mkdir(filepath.Join(dir, "dir"), 0o700); err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]error{
			strings.Repeat("n", 256): unix.ENAMETOOLONG, "file/below": unix.ENOTDIR, "dir": unix.EISDIR, "a\x00b": unix.EINVAL,
		} {
			path := filepath.Join(dir, name)
			_, hasErr := w.UpToDate(path, 1, time.Now())
			commitErr := commit(t, w, path, "x", time.Time{})
			for _, err := range []error{hasErr, commitErr} {
				if refused, ok := errors.AsType[*WriteError](err); !ok || !errors.Is(err, want) || !strings.HasPrefix(refused.Path, dir) {
					t.Errorf("%.20q: %v, want %v", name, err, want)
				}
			}
		}
		if err := w.Close(); err != nil {
			t.Error(err)
		}
		if diff := cmp.Diff([]string{"dir", "file"}, names(t, dir)); diff != "" {
			t.Errorf("(-want +got)\n%s", diff)
		}
	})
}

// TestAbandoned: what a dead process left is removed, what a living one writes
// is not.
func TestAbandoned(t *testing.T) {
	dir := t.TempDir()
	const left, old = tempPrefix + "ABCDEFGHIJKL" + tempSuffix, tempPrefix + "ABCDEFGHIJKL"
	for _, name := range []string{left, old, tempPrefix + "short"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	writing := newWriter(t, dir, false)
	f, err := writing.Create(filepath.Join(dir, "f"), 0o666)
	if err != nil {
		t.Fatal(err)
	}
	other := newWriter(t, dir, true)
	if err := commit(t, other, filepath.Join(dir, "g"), "x", time.Time{}); err != nil {
		t.Error(err)
	}
	if diff := cmp.Diff([]string{filepath.Base(f.temp), old, tempPrefix + "short", "g"}, names(t, dir), sorted()); diff != "" {
		t.Errorf("beside a living one (-want +got)\n%s", diff)
	}
	done := make(chan error, 1)
	f.Commit(t.Context(), time.Time{}, func(err error) { done <- err })
	if err := errors.Join(<-done, writing.Close(), other.Close()); err != nil {
		t.Error(err)
	}
	last := newWriter(t, dir, true)
	defer last.Close()
	last.cleaned.Purge()
	last.staleAfter = 0
	if _, err := last.UpToDate(filepath.Join(dir, "f"), 0, time.Time{}); err != nil {
		t.Error(err)
	}
	if diff := cmp.Diff([]string{tempPrefix + "short", "f", "g"}, names(t, dir), sorted()); diff != "" {
		t.Errorf("later (-want +got)\n%s", diff)
	}
}

func sorted() cmp.Option {
	return cmp.Transformer("set", func(list []string) map[string]bool {
		set := make(map[string]bool)
		for _, s := range list {
			set[s] = true
		}
		return set
	})
}

// TestCanceled: a file that is no longer wanted is gone.
func TestCanceled(t *testing.T) {
	dir := t.TempDir()
	w := newWriter(t, dir, false)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var told error
	for told == nil { // until the choice falls on the end of the context
		f, err := w.Create(filepath.Join(dir, "f"), 0o666)
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan error, 1)
		f.Commit(ctx, time.Time{}, func(err error) { done <- err })
		told = <-done
	}
	if err := w.Close(); err != nil || !errors.Is(told, context.Canceled) {
		t.Errorf("%v, %v", told, err)
	}
	for _, name := range names(t, dir) {
		if name != "f" {
			t.Errorf("%s is left", name)
		}
	}
}

// BenchmarkCommit commits small files.
func BenchmarkCommit(b *testing.B) {
	w, err := New(b.TempDir())
	if err != nil {
		b.Fatal(err)
	}
	content := make([]byte, 10_000)
	n := 0
	for b.Loop() {
		n++
		f, err := w.Create(filepath.Join(w.dir, fmt.Sprint(n/1000), fmt.Sprint(n)), 0o666)
		if err != nil {
			b.Fatal(err)
		}
		if _, err := f.Write(content); err != nil {
			b.Fatal(err)
		}
		f.Commit(b.Context(), time.Time{}, func(err error) {
			if err != nil {
				b.Error(err)
			}
		})
	}
	if err := w.Close(); err != nil {
		b.Fatal(err)
	}
}
