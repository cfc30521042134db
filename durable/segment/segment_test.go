package segment_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"

	"millrace/block"
	"millrace/durable/segment"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testmode"
	"millrace/internal/vfs"
)

const (
	dir       = "/durable/w1"
	firstFile = dir + "/0000000000000001.seg"
)

func newDisk() *vfs.MemFS { return vfs.NewMem(1<<30, 100) }

// written is what an append has returned.
type written struct {
	span block.Span
	data []byte
}

func create(t *testing.T, s *segment.Store, id uint64) *segment.Writer {
	t.Helper()
	w, err := s.Create(id, id, false)
	must.OK(t, err)
	t.Cleanup(w.Close)
	return w
}

func tryAppend(w *segment.Writer, n int64, seed byte) (written, error) {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	span, err := w.Append(7, data)
	return written{span, data}, err
}

func mustAppend(t *testing.T, w *segment.Writer, n int64, seed byte) written {
	t.Helper()
	a, err := tryAppend(w, n, seed)
	must.OK(t, err)
	return a
}

// read returns the error of reading, and fails the test for wrong bytes.
func (a written) read(t *testing.T, s *segment.Store) error {
	t.Helper()
	got := make([]byte, a.span.Length)
	err := s.Read(got, a.span.Segment, a.span)
	if err == nil && !bytes.Equal(got, a.data[a.span.Offset:a.span.End()]) {
		t.Errorf("wrong bytes for %#v", a.span)
	}
	return err
}

func wantKind(t *testing.T, what string, err error, kind errs.Kind) {
	t.Helper()
	if err == nil || errs.KindOf(err) != kind {
		t.Fatalf("%s: %v, want %v", what, err, kind)
	}
}

func TestReadsAnyPart(t *testing.T) {
	t.Parallel()
	s, rng := segment.NewStore(vfs.OS(), t.TempDir()+dir), testmode.Rand(t)
	if free, err := s.Free(); s.Used() || free == 0 || err != nil {
		t.Errorf("a new store: used %v, %d free, %v", s.Used(), free, err)
	}
	w := create(t, s, 1)
	a, b := mustAppend(t, w, 2*block.MaxRecord, 1), mustAppend(t, w, block.MaxRecord+5, 2)
	b.span.Offset = a.span.End()
	whole, ok := a.span.Join(b.span)
	if !ok || !s.Used() {
		t.Fatalf("joined %v, used %v", ok, s.Used())
	}
	data := slices.Concat(a.data, b.data)
	must.OK(t, written{whole, data}.read(t, s))
	for range 30 {
		part := whole.Cut(block.Extent{Offset: rng.Int64N(whole.Length), Length: 1 + rng.Int64N(whole.Length)})
		must.OK(t, written{part, data}.read(t, s))
	}
	whole.Length++
	wantKind(t, "beyond the last record", s.Read(make([]byte, whole.Length), 1, whole), errs.Corrupt)
	whole.Stride++
	wantKind(t, "a stride above the bound", s.Read(make([]byte, whole.Length), 1, whole), errs.Invalid)
	if _, err := s.Create(1, 1, false); err == nil {
		t.Error("a segment was created twice")
	}
}

// TestCrashAtEveryPoint lets the disk stop at each of its operations in turn, and cuts the power.
func TestCrashAtEveryPoint(t *testing.T) {
	t.Parallel()
	seed := testmode.Seed(t)
	for point := 1; ; point++ {
		disk := newDisk()
		faulty := vfs.Faulty(disk, vfs.Rule{Ops: []string{"any"}, From: point, Short: 10, Err: "EIO"})
		all, confirmed := writeUntilError(segment.NewStore(faulty, dir))
		for i := range testmode.Size[uint64](4, 100) {
			s := segment.NewStore(disk.Crash(seed<<16+i), dir)
			for j, a := range all {
				if err := a.read(t, s); err != nil && (j < confirmed || !errors.Is(err, errs.Corrupt)) {
					t.Fatalf("point %d, crash %d, append %d with %d confirmed: %v", point, i, j, confirmed, err)
				}
			}
		}
		if faulty.Fired() == 0 {
			if confirmed != 8 {
				t.Errorf("%d appends were confirmed without a fault", confirmed)
			}
			return
		}
	}
}

func writeUntilError(s *segment.Store) (all []written, confirmed int) {
	for id, sizes := range [][]int64{{1, 5000, 100, block.MaxRecord + 1}, {4056, 3, 9000, 1, 700}} {
		w, err := s.Create(uint64(id), uint64(id), false)
		if err != nil {
			return all, confirmed
		}
		for i, n := range sizes {
			a, err := tryAppend(w, n, byte(len(all)))
			if err != nil {
				return all, confirmed
			}
			if all = append(all, a); i%2 == 1 && w.Sync() == nil {
				confirmed = len(all)
			}
		}
	}
	return all, confirmed
}

func TestConcurrentSyncsConfirmTheirAppends(t *testing.T) {
	t.Parallel()
	disk := newDisk()
	w := create(t, segment.NewStore(disk, dir), 1)
	var wg sync.WaitGroup
	for i := range byte(8) {
		wg.Go(func() {
			for j := range byte(10) {
				a, err := tryAppend(w, 300, 10*i+j)
				if err = errors.Join(err, w.Sync(), a.read(t, segment.NewStore(disk.Crash(uint64(j)), dir))); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

func TestFailedSyncEndsTheSegment(t *testing.T) {
	t.Parallel()
	for _, op := range []string{"sync", "syncdir"} {
		disk := vfs.Faulty(newDisk())
		s := segment.NewStore(disk, dir)
		w := create(t, s, 1)
		mustAppend(t, w, 10, 1)
		disk.Set(vfs.Rule{Ops: []string{op}, Nth: 1, Err: "EIO"})
		wantKind(t, op, w.Sync(), errs.Unknown)
		if _, err := tryAppend(w, 10, 2); err == nil || w.Sync() == nil || w.Err() == nil {
			t.Errorf("the segment goes on after a failed %s", op)
		}
		must.OK(t, create(t, s, 2).Sync())
	}
}

func TestSyncAfterClose(t *testing.T) {
	t.Parallel()
	s := segment.NewStore(newDisk(), dir)
	synced, unsynced := create(t, s, 1), create(t, s, 2)
	mustAppend(t, synced, 10, 1)
	mustAppend(t, unsynced, 10, 2)
	must.OK(t, synced.Sync())
	synced.Close()
	unsynced.Close()
	must.OK(t, synced.Sync())
	if _, err := tryAppend(synced, 1, 3); err == nil || unsynced.Sync() == nil {
		t.Error("a closed segment took or confirmed bytes")
	}
}

func TestKeepsWhatCameBeforeAFailedWrite(t *testing.T) {
	t.Parallel()
	disk := newDisk()
	faulty := vfs.Faulty(disk, vfs.Rule{Ops: []string{"write"}, Nth: 1, Short: 3, Err: "ENOSPC"})
	s := segment.NewStore(faulty, dir)
	_, err := s.Create(1, 1, false)
	wantKind(t, "create", err, errs.NoSpace)
	for nth := range byte(4) {
		w := create(t, s, uint64(nth)+1)
		a := mustAppend(t, w, 100, nth)
		faulty.Set(vfs.Rule{Ops: []string{"write"}, Nth: int(nth) + 1, Short: 3, Err: "EDQUOT"})
		_, err := tryAppend(w, block.MaxRecord+10, 9)
		wantKind(t, "append", err, errs.NoSpace)
		if _, err := tryAppend(w, 100, 9); !errors.Is(err, segment.ErrFull) {
			t.Errorf("an append over what a failed one has left: %v", err)
		}
		must.OK(t, w.Sync())
		must.OK(t, a.read(t, segment.NewStore(disk.Crash(1), dir)))
	}
	w := create(t, s, 5)
	mustAppend(t, w, 400, 0)
	_, err = w.Append(7, make([]byte, block.MaxSegment-399))
	if !errors.Is(err, segment.ErrFull) {
		t.Errorf("one byte more than a segment takes: %v", err)
	}
}

func TestFullDiskKeepsAReserveAndIsFreedByRemove(t *testing.T) {
	t.Parallel()
	const total = 2 << 20
	disk := vfs.NewMem(total, 100)
	s := segment.NewStore(disk, dir)
	remove(t, s, 1)
	w := create(t, s, 1)
	first := mustAppend(t, w, 10, 1)
	var err error
	for err == nil {
		_, err = tryAppend(w, 16<<10, 2)
	}
	wantKind(t, "append", err, errs.NoSpace)
	if space, err := disk.Statfs(dir); err != nil || space.Free < total/25 || space.Free > total/10 {
		t.Errorf("%d bytes are left, %v", space.Free, err)
	}
	must.OK(t, w.Sync())
	w.Close()
	remove(t, s, 1, 5)
	for seed := range uint64(8) {
		wantKind(t, "a removed segment", first.read(t, segment.NewStore(disk.Crash(seed), dir)), errs.Corrupt)
	}
	mustAppend(t, create(t, s, 2), total/2, 3)
}

func TestDamage(t *testing.T) {
	t.Parallel()
	disk := newDisk()
	s := segment.NewStore(disk, dir)
	w := create(t, s, 1)
	all := []written{mustAppend(t, w, 9, 1), mustAppend(t, w, 9, 2), mustAppend(t, w, 4, 3)}
	good, err := vfs.ReadFile(disk, firstFile, 1<<10)
	must.OK(t, err)
	replace := func(name string, content []byte) {
		must.OK(t, vfs.WriteFileAtomic(disk, dir, dir+"/tmp", name, content))
	}
	// check wants the records that overlap a range of the file to be corrupt, and the others intact.
	check := func(content []byte, from, to int64) {
		t.Helper()
		replace(firstFile, content)
		for _, a := range all {
			if at := a.span.Position; at < to && from < at+block.RecordHeader+a.span.Length {
				wantKind(t, "a damaged record", a.read(t, s), errs.Corrupt)
			} else {
				must.OK(t, a.read(t, s))
			}
		}
	}
	for at := range int64(len(good)) {
		for bit := range 8 {
			flipped := bytes.Clone(good)
			flipped[at] ^= 1 << bit
			check(flipped, at, at+1)
		}
		check(good[:at], at, int64(len(good)))
	}
	moved, first, second := bytes.Clone(good), all[0].span.Position, all[1].span.Position
	copy(moved[second:], good[first:second])
	check(moved, second, second+1)

	replace(dir+"/0000000000000002.seg", good)
	all[0].span.Segment = 2
	wantKind(t, "the file of another segment", all[0].read(t, s), errs.Corrupt)

	f, err := disk.OpenFile(firstFile, os.O_WRONLY|os.O_TRUNC, 0)
	must.OK(t, err)
	_, err = f.WriteAt(append([]byte("MILLSEG\x02"), make([]byte, 200)...), 0)
	must.OK(t, errors.Join(err, f.Close()))
	wantKind(t, "a later format", all[1].read(t, s), errs.Unsupported)
}

func TestCreateWithoutADirectoryIsNoDamage(t *testing.T) {
	t.Parallel()
	faulty := vfs.Faulty(newDisk(), vfs.Rule{Ops: []string{"open"}, Path: ".seg", Err: "ENOENT"})
	if _, err := segment.NewStore(faulty, dir).Create(1, 1, false); err == nil || errors.Is(err, errs.Corrupt) {
		t.Errorf("create: %v", err)
	}
}
