package ufs_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"iter"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// moody is an under-store of one-byte files that fails as told.
type moody struct {
	files []string

	mu     sync.Mutex
	down   error            // of all requests
	locked map[string]error // of files
	looks  int              // lists of the root
	hang   <-chan struct{}  // lists of the root hang until it is closed; nil: none do
}

func (s *moody) set(down error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = down
}

func (s *moody) looked() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.looks
}

func (s *moody) fails(path string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return errors.Join(s.down, s.locked[path])
}

func (s *moody) Stat(_ context.Context, path string) (ufs.Info, error) {
	return ufs.Info{Path: path, Type: ufs.File, Size: 1, Tag: "t"}, s.fails(path)
}

func (s *moody) List(_ context.Context, _ string, o ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	return func(yield func(ufs.Info, error) bool) {
		s.mu.Lock()
		if !o.Recursive {
			s.looks++
		}
		s.mu.Unlock()
		if s.hang != nil {
			<-s.hang
		}
		for _, path := range s.files {
			if err := s.fails(""); err != nil {
				yield(ufs.Info{}, err)
				return
			}
			if !yield(ufs.Info{Path: path, Type: ufs.File, Size: 1, Tag: "t"}, nil) {
				return
			}
		}
	}
}

func (s *moody) Read(_ context.Context, o ufs.Object, _ block.Extent) (io.ReadCloser, error) {
	if err := s.fails(o.Path); err != nil {
		return nil, err
	}
	return io.NopCloser(strings.NewReader("x")), nil
}

func (s *moody) Close() error { return nil }

// watched is a moody store at /data, as a process that reads files has it.
func watched(t *testing.T, s *moody) (w *ufs.Watch, store ufs.Store, log *bytes.Buffer) {
	t.Helper()
	log = &bytes.Buffer{}
	open := func(context.Context, uint64) (ufs.Store, func(), error) { return store, func() {}, nil }
	w = ufs.NewWatch(open, true, slog.New(slog.NewTextHandler(log, nil)))
	w.SetMounts(map[uint64]string{7: "/data"})
	store = w.Store(s, 7)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { w.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return w, store, log
}

func read(t *testing.T, store ufs.Store, path string) error {
	t.Helper()
	r, err := store.Read(t.Context(), ufs.Object{Path: path, Tag: "t", Length: 1}, block.Extent{Length: 1})
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, r)
	return errors.Join(err, r.Close())
}

// TestWatch: an under-store that refuses a process is known as long as that takes,
// and the log has one line when it begins and one when it ends, however many reads
// fail.
func TestWatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &moody{files: []string{"a", "b"}}
		w, store, log := watched(t, s)
		s.set(errs.E(errs.Permission, "get", "s3://b/a", errors.New("the key is unknown")))
		began := time.Now()
		for range 30 {
			if err := read(t, store, "a"); !errors.Is(err, errs.Permission) {
				t.Fatalf("a refused read: %v", err)
			}
			time.Sleep(time.Second)
		}
		h := w.Health()
		if len(h) != 1 || h[0].Path != "/data" || !errors.Is(h[0].Trouble, errs.Permission) || h[0].Since.Sub(began) > 2*time.Second {
			t.Errorf("while it refuses: %+v", h)
		}
		if diff := cmp.Diff(map[errs.Kind]int64{errs.Permission: 30}, h[0].Errors); diff != "" {
			t.Errorf("errors by kind: %s", diff)
		}
		s.set(nil) // nobody reads meanwhile
		time.Sleep(10 * time.Second)
		if h := w.Health(); h[0].Trouble != nil {
			t.Errorf("when it serves again: %v", h[0].Trouble)
		}
		lines := strings.Split(strings.TrimSpace(log.String()), "\n")
		if len(lines) != 2 || !strings.Contains(lines[0], "does not serve") || !strings.Contains(lines[0], "path=/data") ||
			!strings.Contains(lines[0], "the key is unknown") || !strings.Contains(lines[1], "serves this process again") {
			t.Errorf("the log:\n%s", log)
		}
	})
}

// TestWatchOneFile: a file that may not be read is no trouble with its under-store,
// and one that is gone is not even an error.
func TestWatchOneFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &moody{files: []string{"a", "b"}, locked: map[string]error{"a": errs.Permission, "gone": errs.NotFound, "new": errs.Stale}}
		w, store, log := watched(t, s)
		for _, path := range []string{"gone", "new"} {
			_ = read(t, store, path)
		}
		time.Sleep(10 * time.Second)
		if n := s.looked(); n != 0 {
			t.Errorf("%d looks after the answer that a file is gone", n)
		}
		if err := read(t, store, "a"); !errors.Is(err, errs.Permission) {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		h := w.Health()
		if h[0].Trouble != nil || log.Len() > 0 || s.looked() != 1 {
			t.Errorf("trouble %v after %d looks, log %q; want none after one", h[0].Trouble, s.looked(), log)
		}
		if diff := cmp.Diff(map[errs.Kind]int64{errs.Permission: 1}, h[0].Errors); diff != "" {
			t.Errorf("errors by kind: %s", diff)
		}
	})
}

// TestWatchArchived: files that are archived are no trouble with their under-store,
// and neither are the first ones that may not be read while others are read.
func TestWatchArchived(t *testing.T) {
	t.Parallel()
	for _, kind := range []errs.Kind{errs.Archived, errs.Permission} {
		synctest.Test(t, func(t *testing.T) {
			s := &moody{files: []string{"a", "b", "c", "d"}, locked: map[string]error{"a": kind, "b": kind, "c": kind}}
			w, store, log := watched(t, s)
			for range 100 {
				if err := read(t, store, "d"); err != nil {
					t.Fatal(err)
				}
				if err := read(t, store, "a"); !errors.Is(err, kind) {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}
			if h := w.Health(); h[0].Trouble != nil || log.Len() > 0 {
				t.Errorf("%v: trouble %v, log %q", kind, h[0].Trouble, log)
			}
		})
	}
}

// TestWatchHangs: a file system that hangs is looked at once, is named, and keeps
// nobody from stopping.
func TestWatchHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &moody{files: []string{"a"}}
		hung := make(chan struct{})
		s.hang = hung
		t.Cleanup(func() { close(hung) }) // when the watch has ended
		w, store, _ := watched(t, s)
		s.set(errs.Unavailable)
		_ = read(t, store, "a")
		time.Sleep(5 * time.Minute)
		if h := w.Health(); !errors.Is(h[0].Trouble, errs.Timeout) || s.looked() != 1 {
			t.Errorf("trouble %v after %d looks", h[0].Trouble, s.looked())
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := w.Look(ctx, 7); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("who looks meanwhile gets %v", err)
		}
	})
}

// TestWatchRemoved: nothing is said of an under-store that is no longer bound.
func TestWatchRemoved(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &moody{files: []string{"a"}}
		w, store, log := watched(t, s)
		w.SetMounts(nil)
		s.set(errs.Unavailable)
		_ = read(t, store, "a")
		time.Sleep(time.Minute)
		if h := w.Health(); len(h) != 0 || log.Len() > 0 {
			t.Errorf("%+v, log %q", h, log)
		}
	})
}
