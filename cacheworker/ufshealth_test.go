package cacheworker

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/report/reporttest"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/ufs"
)

// listedStore is a fake under-store that can be listed.
type listedStore struct{ *fakeStore }

func (s listedStore) registry() ufs.Registry {
	return ufs.Registry{"fake": func(ctx context.Context, cfg ufs.Config) (ufs.Store, error) {
		_, err := s.fakeStore.registry()["fake"](ctx, cfg)
		return s, err
	}}
}

func (s listedStore) List(context.Context, string, ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	return func(yield func(ufs.Info, error) bool) {
		s.mu.Lock()
		var files []ufs.Info
		for path, f := range s.files {
			files = append(files, ufs.Info{Path: path, Type: ufs.File, Size: f.length, Tag: f.tag})
		}
		s.mu.Unlock()
		for _, f := range files {
			if !yield(f, nil) {
				return
			}
		}
	}
}

// lines is a log that may be read while it is written.
type lines struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(p)
}

func (l *lines) with(part string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.buf.String(), part)
}

// TestRefusedKeys: a worker whose keys are refused tells the masters with its
// heartbeat, and the log once, and serves what it has cached; it stays ready.
func TestRefusedKeys(t *testing.T) {
	t.Parallel()
	log, master := &lines{}, reporttest.NewMaster()
	master.Mounts = testMounts(2)
	r := newRig(t, rigOptions{listed: true, log: slog.New(slog.NewTextHandler(log, nil)), masters: []string{reporttest.Serve(t, master)}})
	known, other := r.store.put("f", "v1", 1000), r.store.put("g", "v1", 1000)
	r.mustRead(known, known.Geometry().Whole())
	r.store.setBefore(func(context.Context, ufs.Object, block.Extent) error {
		return errs.E(errs.Permission, "get", "s3://b/f", errors.New("the key is unknown"))
	})
	h := r.open(r.conn, other)
	defer r.conn.CloseHandle(h)
	for range 10 {
		if err := r.read(r.conn, other, h, other.Geometry().Whole()); !errors.Is(err, errs.Permission) {
			t.Fatalf("a refused read: %v", err)
		}
	}
	troubles := func() (list []*api.UFSTrouble) {
		master.Set(func() { list = master.LastBeat.GetUfsTroubles() })
		return list
	}
	must.Eventually(t, "the master hears of it", func() bool {
		list := troubles()
		return len(list) == 1 && list[0].GetMountId() == testMount && strings.Contains(list[0].GetReason(), "the key is unknown")
	})
	r.mustRead(known, known.Geometry().Whole())
	if err := r.w.Ready(); err != nil {
		t.Errorf("ready: %v", err)
	}
	r.store.setBefore(nil)
	must.Eventually(t, "the master hears that it is over", func() bool { return len(troubles()) == 0 })
	if begins, ends := log.with("does not serve this process"), log.with("serves this process again"); begins != 1 || ends != 1 {
		t.Errorf("the log has %d lines for the begin, %d for the end, want one each", begins, ends)
	}
}

// TestCheckMounts: a worker says where it does not see what the master sees, as on a
// host that has an empty directory in the place of a network file system.
func TestCheckMounts(t *testing.T) {
	t.Parallel()
	r := newRig(t, rigOptions{listed: true})
	r.store.put("f", "v1", 1000)
	check := func(seen *api.MountSample) string {
		t.Helper()
		seen.MountId = testMount
		reply, err := rpc{w: r.w}.CheckMounts(t.Context(), &api.CheckMountsRequest{Mounts: []*api.MountSample{seen}})
		if err != nil {
			t.Fatal(err)
		}
		reasons := make([]string, 0, 1)
		for _, found := range reply.GetTroubles() {
			reasons = append(reasons, found.GetReason())
		}
		return strings.Join(slices.Compact(reasons), "\n")
	}
	for name, tc := range map[string]struct {
		seen *api.MountSample
		want string
	}{
		"nothing":         {&api.MountSample{}, ""},
		"the same":        {&api.MountSample{Path: []byte("f"), Tag: []byte("v1"), Length: 1000}, ""},
		"another version": {&api.MountSample{Path: []byte("f"), Tag: []byte("v2"), Length: 1000}, "is the same file system mounted on this host?"},
		"another file":    {&api.MountSample{Path: []byte("g"), Tag: []byte("v1"), Length: 1000}, "is the same file system mounted on this host?"},
	} {
		if got := check(tc.seen); !strings.Contains(got, tc.want) || tc.want == "" && got != "" {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}
