package durable

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"millrace/block"
	"millrace/internal/must"
	"millrace/internal/vfs"
)

func wantBytes(t *testing.T, d *Draft, off int64, want []byte) {
	t.Helper()
	got := make([]byte, len(want))
	must.OK(t, d.Read(got, off, nil))
	if !bytes.Equal(got, want) {
		t.Fatalf("the draft has other bytes at %d", off)
	}
}

func TestFreedPartsGiveTheirRoomBack(t *testing.T) {
	const size = 400 << 10
	cfg := inMemory()
	s, d := create(t, cfg, 0)
	var freed []Freed
	data := func(i int) []byte { return bytes.Repeat([]byte{byte(i + 1)}, size) }
	for i := range 10 {
		e := block.Extent{Offset: int64(i) * size, Length: size}
		must.OK(t, d.Write(uint64(i+1), data(i), e.Offset))
		if i%9 != 0 {
			freed = append(freed, Freed{e, string(rune('a' + i))})
			must.OK(t, d.Free(e, freed[i-1].Receipt))
		}
	}
	must.OK(t, d.compact())
	for range 2 {
		wantBytes(t, d, 0, data(0))
		wantBytes(t, d, 9*size, data(9))
		for i, err := range []error{d.Read(make([]byte, 2), size-1, nil), d.Write(11, []byte("x"), 2*size), d.Truncate(11, size+1)} {
			if !errors.Is(err, ErrFreed) {
				t.Errorf("use %d of a freed part: %v", i, err)
			}
		}
		if _, _, whole := d.Freeze(); whole || !slices.Equal(d.State().Freed, freed) {
			t.Errorf("whole: %t; freed: %v", whole, d.State().Freed)
		}
		must.OK(t, d.Close())
		s, d = reopen(t, cfg)
	}
	must.OK(t, errors.Join(d.Truncate(11, size), d.Write(12, data(3), size)))
	wantBytes(t, d, size, data(3))
	if must.OK(t, d.Remove()); s.Used() != 0 {
		t.Errorf("%d bytes are taken", s.Used())
	}
}

// Whichever step of Keep is the last before the process dies, one whole draft is left.
func TestKeepIsCutOff(t *testing.T) {
	for n, done := 1, false; !done; n++ {
		cfg := inMemory()
		faulty := vfs.Faulty(cfg.FS)
		_, d := create(t, Config{FS: faulty, Dir: cfg.Dir, Capacity: cfg.Capacity, BootID: cfg.BootID}, 0)
		must.OK(t, d.Write(1, []byte("a day's log"), 0))
		var rules []vfs.Rule
		for i := range 20 {
			rules = append(rules, vfs.Rule{Ops: []string{"rename", "remove", "write"}, Nth: n + i, Err: "EIO"})
		}
		faulty.Set(rules...)
		done = d.Keep([]byte("why")) == nil
		_, d = reopen(t, cfg)
		wantBytes(t, d, 0, []byte("a day's log"))
		if done && (n < 4 || !d.State().Kept) {
			t.Fatalf("after %d steps: %+v", n, d.State())
		}
	}
}

func TestKeptDraftOutlivesAPowerCut(t *testing.T) {
	for seed := range uint64(20) {
		mem := vfs.NewMem(1<<30, 100)
		cfg := Config{FS: mem, Dir: "/drafts", Capacity: 1 << 20, BootID: "first"}
		_, d := create(t, cfg, 0)
		must.OK(t, errors.Join(d.Write(1, []byte("a day's log"), 0), d.Keep([]byte("why"))))
		cfg.FS, cfg.BootID = mem.Crash(seed), "second"
		s, d := reopen(t, cfg)
		wantBytes(t, d, 0, []byte("a day's log"))
		if state := d.State(); !state.Kept || string(state.Note) != "why" || s.Used() == 0 {
			t.Errorf("%+v takes %d bytes", state, s.Used())
		}
	}
}
