package tier

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/vfs"
	"millrace/test/disk"
	"millrace/tier/internal/index"
)

// thinDisk returns a disk that can lose what is written to it.
func thinDisk(t *testing.T) *disk.Thin {
	t.Helper()
	testenv.Require(t, testenv.Mounts)
	dir := t.TempDir()
	m, err := disk.NewThin(t.Context(), filepath.Join(dir, "back"), filepath.Join(dir, "disk"), 64*mib)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	})
	return m
}

// loseWrites lets the disk lose what is written from now on. The directories of
// files that will be kept meanwhile are there before.
func loseWrites(t *testing.T, m *disk.Thin, s *Store, files ...File) (heal func()) {
	t.Helper()
	for _, f := range files {
		if err := os.MkdirAll(filepath.Dir(s.current()[0].partName(f.ID)), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	end, err := m.LoseWrites()
	if err != nil {
		t.Fatal(err)
	}
	end = sync.OnceValue(end)
	t.Cleanup(func() { _ = end() }) // a test that fails must not leave the loop device changed
	return func() {
		t.Helper()
		if err := end(); err != nil {
			t.Fatal(err)
		}
	}
}

// forget has the kernel drop what it has in memory of a file's backing file.
func forget(t *testing.T, s *Store, f File) {
	t.Helper()
	raw, err := os.Open(s.current()[0].partName(f.ID))
	if errors.Is(err, os.ErrNotExist) {
		return // it is not cached any more
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(unix.Fadvise(int(raw.Fd()), 0, 0, unix.FADV_DONTNEED), raw.Close()); err != nil {
		t.Fatal(err)
	}
}

// ways are all in which the store lets a file be read. Each returns what it
// gives, or nil if the file is to be had otherwise now.
func ways() map[string]func(t *testing.T, s *Store, f File) []byte {
	whole := func(t *testing.T, s *Store, f File) (*Handle, []byte) {
		t.Helper()
		return acquire(t, s, f, f.Geometry().Whole()), make([]byte, f.Length)
	}
	by := func(t *testing.T, fd *os.File, b []byte) []byte {
		t.Helper()
		if _, err := fd.ReadAt(b, 0); err != nil {
			t.Fatal(err)
		}
		return b
	}
	return map[string]func(t *testing.T, s *Store, f File) []byte{
		"copied": func(t *testing.T, s *Store, f File) []byte {
			t.Helper()
			h, b := whole(t, s, f)
			defer h.Release()
			if _, err := h.ReadAt(b, 0); err != nil {
				if !errors.Is(err, errs.NotCached) && !errors.Is(err, errs.Corrupt) {
					t.Fatal(err)
				}
				return nil
			}
			return b
		},
		"copied at once": func(t *testing.T, s *Store, f File) []byte {
			t.Helper()
			b := make([]byte, f.Length)
			for i := range f.Geometry().Pages() {
				e := f.Geometry().Page(i)
				if _, ok := s.ReadNow(f, b[e.Offset:e.End()], e.Offset); !ok {
					return nil
				}
			}
			return b
		},
		"sent from the file": func(t *testing.T, s *Store, f File) []byte {
			t.Helper()
			h, b := whole(t, s, f)
			defer h.Release()
			fd, _, ok := h.Section(0, f.Length)
			if !ok {
				return nil
			}
			return by(t, fd, b)
		},
		"by a descriptor": func(t *testing.T, s *Store, f File) []byte {
			t.Helper()
			h, b := whole(t, s, f)
			defer h.Release()
			fd, _, _, err := h.HandOut()
			if err != nil {
				return nil
			}
			defer fd.Close()
			return by(t, fd, b)
		},
	}
}

// reader reads a file in one way, and by a descriptor for reading in place that was handed out
// before the disk lost anything.
type reader struct {
	t    *testing.T
	s    *Store
	f    File
	read func(t *testing.T, s *Store, f File) []byte
	want []byte
	open *os.File
}

func newReader(t *testing.T, s *Store, f File, read func(t *testing.T, s *Store, f File) []byte) *reader {
	t.Helper()
	r := &reader{t: t, s: s, f: f, read: read, want: make([]byte, f.Length)}
	content(f, r.want, 0)
	h := acquire(t, s, f, f.Geometry().Whole())
	defer h.Release()
	var err error
	if r.open, _, _, _, err = h.HandOutFilling(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.open.Close() })
	return r
}

// check reads what there is to be had, all of which must be right.
func (r *reader) check() (had bool) {
	r.t.Helper()
	got := r.read(r.t, r.s, r.f)
	if got != nil && !bytes.Equal(got, r.want) {
		r.t.Fatalf("wrong bytes: %d of %d are zeros", bytes.Count(got, []byte{0}), len(got))
	}
	return got != nil
}

// holds reports whether whoever has the file open from before reads what is right.
func (r *reader) holds() bool {
	r.t.Helper()
	err := compare(r.open, r.f, r.f.Geometry().Whole())
	if err != nil && !errors.Is(err, errWrongBytes) && !errors.Is(err, unix.EIO) { // which some kernels give for what they lost, in place of zeros
		r.t.Fatal(err)
	}
	return err == nil
}

// lockInMemory keeps the kernel from reclaiming the only copy of a file's pages. Each is unlocked
// just while the store overwrites it, which drops it first. The store does not run yet.
func lockInMemory(t *testing.T, s *Store, f File) (unlock func()) {
	t.Helper()
	mustRead(t, s, f, int(f.Geometry().Pages()))
	own, _ := vfs.OSFile(s.lookup(f.ID).file.File) // another descriptor would deny the store its lease
	locks := map[int64]func(){}
	for off := int64(0); off < f.Length; off += page {
		locks[off] = testenv.LockPages(t, own, off, page)
	}
	s.overwrite = func(to *openFile, data []byte, off int64) error {
		locks[off]()
		err := overwrite(to, data, off)
		locks[off] = testenv.LockPages(t, own, off, page) // the disk may lose it again
		return err
	}
	return func() {
		for _, unlock := range locks {
			unlock()
		}
	}
}

// ageSuspects spares a test the wait of holdersTimeout.
func ageSuspects(s *Store) {
	u := &s.dirs[0].unproven
	u.mu.Lock()
	defer u.mu.Unlock()
	for k, since := range u.suspect {
		u.suspect[k] = since.Add(-holdersTimeout)
	}
}

// TestLostWrites: the kernel loses what was filled, and tells of it once. Each
// way to read gives the right bytes or none, and what the kernel still had in
// memory is on the disk again in the end, in the same file.
func TestLostWrites(t *testing.T) {
	for way, read := range ways() {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			m := thinDisk(t)
			s := openStore(t, filepath.Join(m.Dir, "cache"), 32*mib)
			f := testFile("f", "1", 8*mib)
			heal := loseWrites(t, m, s, f)
			fill(t, s, f)
			r := newReader(t, s, f, read)
			unlock := lockInMemory(t, s, f)
			run(t, s)
			must.Eventually(t, "a sync that fails", func() bool { r.check(); return s.Stats().IOErrors > 0 })
			r.check()
			heal()
			must.Eventually(t, "no suspect pages", func() bool { r.check(); ageSuspects(s); return !s.dirs[0].unproven.any() })
			unlock()
			forget(t, s, f)
			if !r.holds() {
				t.Error("whoever has the file open reads other bytes")
			}
			must.Eventually(t, "the file that way", func() bool {
				if r.check() {
					return true
				}
				mustRead(t, s, f, 32) // as whoever is refused does, which checks it
				return false
			})
			if n := s.Stats().ChecksumErrors; n > 0 {
				t.Errorf("%d pages were lost", n)
			}
		})
	}
}

// TestLostWritesForgotten: the kernel drops what it failed to write before any
// sync has told of it. Nobody is given zeros, and what is gone is fetched again.
func TestLostWritesForgotten(t *testing.T) {
	for way, read := range ways() {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			m := thinDisk(t)
			var from origin
			s := openStore(t, filepath.Join(m.Dir, "cache"), 32*mib, func(o *Options, _ *Config) { o.Refetch = from.refetch })
			f := testFile("f", "1", 8*mib)
			heal := loseWrites(t, m, s, f)
			fill(t, s, f)
			r := newReader(t, s, f, read)
			if err := unix.SyncFileRange(int(r.open.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE|unix.SYNC_FILE_RANGE_WAIT_AFTER); !errors.Is(err, unix.ENOSPC) {
				t.Fatalf("the kernel wrote it: %v", err)
			}
			forget(t, s, f)
			if r.holds() {
				t.Fatal("nothing was lost")
			}
			had := r.check()
			heal()
			run(t, s)
			if !had {
				fill(t, s, f) // as a worker does for a reader
			}
			must.Eventually(t, "the right bytes for who has it open", r.holds)
			must.Eventually(t, "no suspect pages", func() bool { r.check(); return !s.dirs[0].unproven.any() })
			if err := s.dirs[0].checkpoint(0); err != nil {
				t.Fatal(err)
			}
			forget(t, s, f)
			if !r.holds() {
				t.Error("they are not on the disk")
			}
		})
	}
}

// Nobody verifies what is read by a descriptor, so its pages must outlast the kernel's memory.
func TestHandOutWaitsForTheDisk(t *testing.T) {
	t.Parallel()
	m := thinDisk(t)
	s := openStore(t, filepath.Join(m.Dir, "cache"), 32*mib)
	f := testFile("f", "1", mib)
	loseWrites(t, m, s, f)
	fill(t, s, f)
	h := acquire(t, s, f, f.Geometry().Whole())
	defer h.Release()
	for range 2 { // the kernel reports a loss once
		if fd, _, _, err := h.HandOut(); !errors.Is(err, errs.NotCached) {
			t.Fatalf("a file that the disk does not take is handed out: %v", errors.Join(err, fd.Close()))
		}
	}
}

// TestLostRecords: the kernel lost records of the log that a later run still found
// in memory. After the machine's stop they are gone, and the files that they tell of
// are found and counted, although that run ended well.
func TestLostRecords(t *testing.T) {
	dir := t.TempDir()
	for i := range 2 {
		s := openStore(t, dir, 16*mib, withFS(quick()))
		fill(t, s, testFile(string(rune('a'+i)), "1", mib))
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	log, err := os.OpenFile(index.SegmentName(filepath.Join(dir, indexDir), 1), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	fi, err := log.Stat()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := log.WriteAt(make([]byte, fi.Size()-index.HeaderSize), index.HeaderSize); err != nil {
		t.Fatal(err)
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	s := openStore(t, dir, 16*mib, withFS(quick()), withBoot(2))
	checkLedger(t, s)
	mustRead(t, s, testFile("a", "1", mib), 0)
	mustRead(t, s, testFile("b", "1", mib), 4)
	if left, err := os.ReadDir(filepath.Join(dir, heldDir)); err != nil || len(left) > 0 {
		t.Errorf("%v is left, %v", left, err)
	}
}

// TestLogLostRecords: after a sync that failed nothing relies on the segment that
// may have lost records: a snapshot takes its place, as soon as all pages that it
// tells of are on the disk.
func TestLogLostRecords(t *testing.T) {
	ffs := vfs.Faulty(quick())
	s := openStore(t, t.TempDir(), 16*mib, withFS(ffs))
	d := s.dirs[0]
	fill(t, s, testFile("f", "1", mib))
	before := d.index.Position()
	state := func() (moved, snapshot bool) {
		t.Helper()
		_, err := ffs.Stat(index.SnapshotName(d.index.Dir, before.Segment+1))
		return d.index.Position().Segment > before.Segment, err == nil
	}
	ffs.Set(faultRule(t, "syncfs err=EIO"))
	s.upkeep()
	if moved, snapshot := state(); moved || snapshot {
		t.Errorf("while syncs fail: a new segment: %t, a snapshot: %t", moved, snapshot)
	}
	ffs.Set()
	s.upkeep()
	if moved, snapshot := state(); !moved || snapshot {
		t.Errorf("with suspect pages: a new segment: %t, a snapshot: %t", moved, snapshot)
	}
	settle(t, s)
	s.upkeep()
	if moved, snapshot := state(); !moved || !snapshot {
		t.Errorf("in the end: a new segment: %t, a snapshot: %t", moved, snapshot)
	}
	if d.snapshotDue || d.logLost || d.unsynced.Load() > 0 {
		t.Error("something is left to do")
	}
}

// TestLostWritesOfADeadRun: a run saw that its disk lost something, and was killed
// before it could do anything. The next one does not trust what it finds in the
// kernel's memory, and has it on the disk in the end.
func TestLostWritesOfADeadRun(t *testing.T) {
	m := thinDisk(t)
	dir := filepath.Join(m.Dir, "cache")
	s := openStore(t, dir, 32*mib)
	f, before := testFile("f", "1", 8*mib), testFile("before", "1", mib)
	fill(t, s, before)
	if err := s.dirs[0].checkpoint(0); err != nil {
		t.Fatal(err)
	}
	heal := loseWrites(t, m, s, f)
	fill(t, s, f)
	unlockFirst := lockInMemory(t, s, f)
	if err := s.dirs[0].checkpoint(0); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("a sync of what was lost: %v", err)
	}
	abandon(t, s)
	heal()
	s = openStore(t, dir, 32*mib)
	unlock := lockInMemory(t, s, f)
	unlockFirst()
	mustRead(t, s, f, 32)
	mustRead(t, s, before, 4)
	if verified(s, f, 0) || !verified(s, before, 0) {
		t.Error("the wrong file is trusted")
	}
	run(t, s)
	must.Eventually(t, "no suspect pages", func() bool { return s.Stats().DoubtedPages == 0 })
	unlock()
	if n := s.Stats().IOErrors; n > 0 {
		t.Errorf("a disk that is well again counts %d errors", n)
	}
	forget(t, s, f)
	mustRead(t, s, f, 32)
	if n := s.Stats().ChecksumErrors; n > 0 {
		t.Errorf("%d pages were lost", n)
	}
}

// TestUnprovenIsBounded: a disk that takes nothing for long gets nothing more.
func TestUnprovenIsBounded(t *testing.T) {
	s := openStore(t, t.TempDir(), 16*mib, withFS(quick()))
	p := &part{}
	for i := range int64(maxUnproven) {
		s.dirs[0].unproven.written = append(s.dirs[0].unproven.written, partPage{p, i})
	}
	f := testFile("f", "1", mib)
	if err := fillRange(s, f, f.Geometry().Whole()); !errors.Is(err, errs.NoSpace) {
		t.Errorf("past the bound: %v", err)
	}
	if err := s.dirs[0].checkpoint(index.FlagClean); err != nil {
		t.Fatal(err)
	}
	fill(t, s, f)
}
