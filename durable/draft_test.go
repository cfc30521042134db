package durable

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/vfs"
	"millrace/test/disk"
)

const id, otherID = "AAAAAAAAAAAAAAAA", "BBBBBBBBBBBBBBBB"

func inMemory() Config {
	return Config{FS: vfs.NewMem(1<<30, 100), Dir: "/drafts", Capacity: 1 << 20, BootID: "first"}
}

func create(t *testing.T, cfg Config, baseLength int) (*Store, *Draft) {
	t.Helper()
	s, _ := Open(cfg)
	d, err := s.Create(id, int64(baseLength), []byte("note"))
	must.OK(t, err)
	return s, d
}

func reopen(t *testing.T, cfg Config) (*Store, *Draft) {
	t.Helper()
	s, left := Open(cfg)
	if len(left) != 1 {
		t.Fatalf("%d drafts are left", len(left))
	}
	return s, left[0]
}

// TestModel holds a draft against a slice, under torn writes, restarts and repetitions.
func TestModel(t *testing.T) {
	for seed := range uint64(40) {
		source := rand.NewChaCha8([32]byte{byte(seed)})
		rnd, cfg := rand.New(source), inMemory()
		faulty := vfs.Faulty(cfg.FS)
		cfg.FS = faulty
		base := make([]byte, rnd.IntN(5000))
		_, _ = source.Read(base)
		want := slices.Clone(base)
		s, d := create(t, cfg, len(base))
		earlier := func() error { return nil }
		for number := uint64(1); number <= 200; number++ {
			off, p := rnd.IntN(6000), make([]byte, 1+rnd.IntN(300))
			_, _ = source.Read(p)
			want = append(want, make([]byte, max(off+len(p)-len(want), 0))...)
			change := func() error { return d.Write(number, p, int64(off)) }
			if copy(want[off:], p); rnd.IntN(15) == 0 {
				want, change = want[:off], func() error { return d.Truncate(number, int64(off)) }
			}
			if rnd.IntN(5) == 0 {
				faulty.Set(vfs.Rule{Ops: []string{"write"}, Nth: 1 + rnd.IntN(3), Short: rnd.IntN(30), Err: "ENOSPC"})
				if err := change(); err != nil && !errors.Is(err, errs.NoSpace) {
					t.Fatal(err)
				}
				faulty.Set()
			}
			if rnd.IntN(5) == 0 {
				s, d = reopen(t, cfg)
			}
			must.OK(t, errors.Join(change(), earlier()))
			earlier = change
			from := rnd.IntN(len(want)/2 + 1)
			got := bytes.Repeat([]byte{1}, len(want)-from)
			must.OK(t, d.Read(got, int64(from), bytes.NewReader(base)))
			if d.State().Size != int64(len(want)) || !bytes.Equal(got, want[from:]) {
				t.Fatalf("seed %d, change %d: other bytes", seed, number)
			}
		}
		must.OK(t, d.Remove())
		if names, _ := cfg.FS.ReadDir(cfg.Dir); s.Used() != 0 || len(names) != 0 {
			t.Fatalf("%d bytes and %v are left", s.Used(), names)
		}
	}
}

func TestGapIsRefused(t *testing.T) {
	_, d := create(t, inMemory(), 0)
	if err := d.Write(2, []byte("x"), 0); !errors.Is(err, ErrLost) {
		t.Error(err)
	}
}

func TestPowerCutLosesTheBytesAndKeepsTheNote(t *testing.T) {
	for seed := range uint64(20) {
		cfg := inMemory()
		_, d := create(t, cfg, 0)
		must.OK(t, errors.Join(cfg.FS.SyncDir("/"), d.SetNote([]byte("upload")), d.Write(1, []byte("x"), 0)))
		cfg.FS, cfg.BootID = cfg.FS.(*vfs.MemFS).Crash(seed), "second"
		_, d = reopen(t, cfg)
		if err := d.Read(make([]byte, 1), 0, nil); !errors.Is(err, ErrLost) || string(d.State().Note) != "upload" {
			t.Fatalf("seed %d: %v, note %q", seed, err, d.State().Note)
		}
	}
}

func TestCapacity(t *testing.T) {
	_, d := create(t, inMemory(), 0)
	p := make([]byte, 600<<10)
	must.OK(t, errors.Join(d.Write(1, p, 0), d.Write(2, p, 0)))
	if err := d.Write(3, p, 1<<20); !errors.Is(err, errs.NoSpace) {
		t.Fatal(err)
	}
	must.OK(t, errors.Join(d.Truncate(3, 0), d.Write(4, p, 1<<20)))
}

func TestJournalStaysShort(t *testing.T) {
	cfg := Config{FS: vfs.OS(), Dir: t.TempDir(), Capacity: 1 << 20}
	_, d := create(t, cfg, 3)
	const writes = journalSlack/recordFixed + 100
	for i := range uint64(writes) {
		must.OK(t, d.Write(i+1, []byte("x"), 1))
	}
	must.OK(t, d.Close())
	_, d = reopen(t, cfg)
	defer d.Close()
	got := make([]byte, 3)
	must.OK(t, d.Read(got, 0, bytes.NewReader([]byte("abc"))))
	if s := d.State(); string(got) != "axc" || s.Number != writes || string(s.Note) != "note" || d.logged > journalSlack/2 {
		t.Errorf("%q, %+v, a journal of %d bytes", got, s, d.logged)
	}
}

func TestFreeze(t *testing.T) {
	data := bytes.Repeat([]byte("abc"), 100_000)
	for name, spoil := range map[string]func(*Draft) error{
		"":            func(*Draft) error { return nil },
		"overwritten": func(d *Draft) error { return d.Write(3, []byte("x"), 0) },
		"cut":         func(d *Draft) error { return errors.Join(d.Truncate(3, 5), d.Truncate(4, int64(len(data)))) },
		"grown":       func(d *Draft) error { return d.Truncate(3, 1<<20) },
	} {
		_, d := create(t, inMemory(), 0)
		must.OK(t, errors.Join(d.Write(1, data[:7], 0), d.Write(2, data[7:], 7), spoil(d)))
		_, crcs, ok := d.Freeze()
		if ok != (name == "") || ok && !slices.Equal(crcs, []uint32{block.Checksum(data[:block.PageSize]), block.Checksum(data[block.PageSize:])}) {
			t.Errorf("%s: %x, %v", name, crcs, ok)
		}
	}
}

func TestFailedDiskTakesNoDrafts(t *testing.T) {
	cfg := inMemory()
	cfg.FS = vfs.Faulty(cfg.FS, vfs.Rule{Ops: []string{"sync"}, Nth: 1, Err: "EIO"})
	s, d := create(t, cfg, 0)
	must.OK(t, d.Write(1, []byte("x"), 0))
	first, second := d.Read(make([]byte, 1), 0, nil), d.Read(make([]byte, 1), 0, nil)
	_, third := s.Create(otherID, 0, nil)
	for i, err := range []error{first, second, third} {
		if !errors.Is(err, unix.EIO) {
			t.Errorf("call %d: %v", i, err)
		}
	}
	if _, d = reopen(t, cfg); !errors.Is(d.State().Err, ErrLost) {
		t.Errorf("after a kill: %v", d.State().Err)
	}
}

func TestRealDiskThatLosesWrites(t *testing.T) {
	testenv.Require(t, testenv.Mounts)
	dir := t.TempDir()
	m, err := disk.NewThin(t.Context(), filepath.Join(dir, "back"), filepath.Join(dir, "disk"), 64<<20)
	must.OK(t, err)
	defer m.Close()
	_, d := create(t, Config{FS: vfs.OS(), Dir: m.Dir, Capacity: 64 << 20}, 0)
	defer d.Close()
	heal, err := m.LoseWrites()
	must.OK(t, err)
	p := bytes.Repeat([]byte{1}, 8<<20)
	must.OK(t, d.Write(1, p, 0))
	other, err := os.Open(d.name(dataSuffix))
	must.OK(t, err)
	defer other.Close()
	if other.Sync() == nil {
		t.Error("the disk has lost nothing")
	}
	must.OK(t, heal())
	if d.writeError() == nil {
		t.Error("the failure went unnoticed")
	}
}

func FuzzRecord(f *testing.F) {
	f.Add(record{kind: recordNote, number: 1, text: []byte("x")}.appendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, n := parseRecord(b); n > 0 && !bytes.Equal(r.appendTo(nil), b[:n]) {
			t.Errorf("%x is %+v", b, r)
		}
	})
}
