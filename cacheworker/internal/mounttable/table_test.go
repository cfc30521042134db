package mounttable

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/ufs"
)

// fakePages tells what is done with the pages of removed mounts.
type fakePages struct {
	dropped, yielded, back chan uint64
	err                    error
}

func (p *fakePages) GiveWay(id uint64)  { p.yielded <- id }
func (p *fakePages) TakeBack(id uint64) { p.back <- id }

func (p *fakePages) Drop(id uint64, _ string) (files int, bytes int64, err error) {
	if p.err == nil {
		p.dropped <- id
	}
	return 1, 1, p.err
}

func (*fakePages) RecallAll() {}

// fakeStore is an under-store that counts how often it is opened and closed.
type fakeStore struct {
	ufs.Store

	mu             sync.Mutex
	opened, closed int
}

func newFakeStore() *fakeStore { return &fakeStore{} }

func (s *fakeStore) open(context.Context, ufs.Config) (ufs.Store, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opened++
	return s, nil
}

func (s *fakeStore) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed++
	return nil
}

func newTestTable(t *testing.T, dir string, s *fakeStore, dropped chan uint64) *Table {
	t.Helper()
	table, err := Open(Config{DataDir: dir, Registry: ufs.Registry{"fake": s.open}, Cache: &fakePages{dropped: dropped}, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return table
}

func closeAndWait(table *Table) {
	table.Close()
	table.Wait()
}

func TestMountTable(t *testing.T) {
	dir, s, dropped := t.TempDir(), newFakeStore(), make(chan uint64, 10)
	table := newTestTable(t, dir, s, dropped)
	if _, _, err := table.Use(t.Context(), 1); !errors.Is(err, errs.NotFound) {
		t.Fatalf("an unknown mount: %v", err)
	}
	mounts := func(version uint64, specs ...*api.UFSMount) *api.Mounts {
		return &api.Mounts{Version: version, Mounts: specs}
	}
	one := &api.UFSMount{Id: 1, Uri: "fake://a"}
	two := &api.UFSMount{Id: 2, Uri: "fake://b", Options: map[string]string{"secret_key_env": "X"}}
	if err := table.Apply(mounts(2, one, two)); err != nil {
		t.Fatal(err)
	}
	if err := table.Apply(mounts(1)); err != nil || !table.Known(1) || table.Version() != 2 {
		t.Fatalf("an older table was taken: %v", err)
	}
	m, release, err := table.Use(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	if m2, release2, err := table.Use(t.Context(), 1); err != nil || m2 != m || s.opened != 1 {
		t.Fatalf("a second use: %v, %d opened", err, s.opened)
	} else {
		release2()
	}
	// Changed options open the store anew; the old one lives while it is used.
	if err := table.Apply(mounts(3, &api.UFSMount{Id: 1, Uri: "fake://a", Options: map[string]string{"region": "r"}}, two)); err != nil {
		t.Fatal(err)
	}
	if _, release3, err := table.Use(t.Context(), 1); err != nil || s.opened != 2 {
		t.Fatalf("a use of the changed mount: %v, %d opened", err, s.opened)
	} else {
		release3()
	}
	if s.closed != 0 {
		t.Error("the old store was closed while it was in use")
	}
	release()
	// A removed mount is closed and its pages are dropped; not those of a
	// mount that was only changed.
	if err := table.Apply(mounts(4, two)); err != nil {
		t.Fatal(err)
	}
	select {
	case id := <-dropped:
		if id != 1 {
			t.Errorf("mount %d was dropped", id)
		}
	case <-time.After(time.Minute):
		t.Fatal("mount 1 was not dropped")
	}
	closeAndWait(table)
	if s.closed != s.opened || len(dropped) != 0 {
		t.Errorf("%d opened, %d closed, %d dropped too many", s.opened, s.closed, len(dropped))
	}
	if _, _, err := table.Use(t.Context(), 2); err == nil {
		t.Error("a closed table can be used")
	}

	info, err := os.Stat(filepath.Join(dir, FileName))
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the file is %v, %v", info, err)
	}
	again := newTestTable(t, dir, s, dropped)
	if again.Version() != 4 || !again.Known(2) || again.Known(1) {
		t.Errorf("read back: version %d, %v", again.Version(), again.table)
	}
	if err := os.WriteFile(filepath.Join(dir, FileName), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(again.cfg); !errors.Is(err, errs.Corrupt) {
		t.Errorf("a damaged table: %v", err)
	}
}

// An under-store that cannot be opened is an error for each who wants it, and
// nothing else: the next one tries again.
func TestMountThatCannotBeOpened(t *testing.T) {
	table := newTestTable(t, t.TempDir(), newFakeStore(), nil)
	if err := table.Apply(&api.Mounts{Version: 1, Mounts: []*api.UFSMount{{Id: 1, Uri: "nobody-knows://it"}}}); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if _, _, err := table.Use(t.Context(), 1); err == nil || errors.Is(err, errs.NotFound) {
			t.Fatalf("a use of it: %v", err)
		}
	}
	closeAndWait(table)
}

// FuzzLoadMounts: whatever a worker finds in its data directory, it starts
// with a mount table or says that the file is damaged.
func FuzzLoadMounts(f *testing.F) {
	table, err := protojson.Marshal(&api.Mounts{Version: 3, Mounts: []*api.UFSMount{
		{Id: 1, Path: []byte("/"), Uri: "s3://bucket", Options: map[string]string{"region": "x"}, BlockSize: 64 << 20},
	}})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(table, []byte("[2]"))
	f.Add([]byte(`{"mounts":[null]}`), []byte("null"))
	f.Add([]byte("{"), []byte("[-1]"))
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, mounts, removed []byte) {
		for name, b := range map[string][]byte{FileName: mounts, removedFile: removed} {
			if err := os.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		m, err := Open(Config{DataDir: dir, Cache: &fakePages{}, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			return
		}
		for _, spec := range m.table.GetMounts() {
			if !m.Known(spec.GetId()) {
				t.Errorf("mount %d of the file is not known", spec.GetId())
			}
		}
		// A newer table takes its place.
		next := &api.Mounts{Version: m.Version() + 1, Mounts: m.table.GetMounts()}
		if next.GetVersion() == 0 {
			return
		}
		if err := m.Apply(next); err != nil {
			t.Error(err)
		}
		again, err := Open(m.cfg)
		if err != nil {
			t.Fatal(err)
		}
		if !proto.Equal(again.table, next) {
			t.Errorf("what was kept is read back as %v, want %v", again.table, next)
		}
	})
}

func TestLookupsDoNotWaitForTheDisk(t *testing.T) {
	table := newTestTable(t, t.TempDir(), newFakeStore(), make(chan uint64, 1))
	defer closeAndWait(table)
	must.OK(t, table.Apply(&api.Mounts{Version: 1, Mounts: []*api.UFSMount{{Id: 1, Uri: "fake://a"}}}))

	table.removed.mu.Lock() // as during a write of its file
	resume := sync.OnceFunc(table.removed.mu.Unlock)
	defer resume()
	applied := make(chan error, 1)
	go func() { applied <- table.Apply(&api.Mounts{Version: 2}) }()
	must.Eventually(t, "the change begins", func() bool {
		idle := table.changing.TryLock()
		if idle {
			table.changing.Unlock()
		}
		return !idle
	})
	_, release, err := table.Use(t.Context(), 1)
	must.OK(t, err)
	release()

	resume()
	must.OK(t, <-applied)
	if table.Known(1) {
		t.Error("the removed mount is known")
	}
}
