package segment_test

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"testing"

	"millrace/block"
	"millrace/durable/segment"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/vfs"
)

func newBuffer() []byte { return make([]byte, block.RecordHeader+block.MaxRecord) }

func TestCopyHasTheSameBytes(t *testing.T) {
	t.Parallel()
	s := segment.NewStore(newDisk(), dir)
	w := create(t, s, 1)
	all := []written{mustAppend(t, w, 10, 1), mustAppend(t, w, 2*block.MaxRecord+3, 2), mustAppend(t, w, 7, 3)}
	uncounted := mustAppend(t, w, 5, 4)

	to, err := s.Create(1, 9, false)
	must.OK(t, err)
	defer to.Close()
	end := all[2].span.Reach() - 3 // within a record
	for at, _ := to.Size(); at < end; at, _ = to.Size() {
		records, err := s.ReadRecords(newBuffer(), 1, 1, at, end)
		must.OK(t, err)
		wantKind(t, "a part of a record", to.AppendRecords(records[:len(records)-1]), errs.Corrupt)
		must.OK(t, to.AppendRecords(records))
		wantKind(t, "records of another position", to.AppendRecords(records), errs.Corrupt)
	}
	for _, a := range all {
		got := make([]byte, len(a.data))
		if err := s.Read(got, 9, a.span); err != nil || !bytes.Equal(got, a.data) {
			t.Errorf("the copy has other bytes at %#v: %v", a.span, err)
		}
	}
	wantKind(t, "beyond the copy", s.Read(make([]byte, 5), 9, uncounted.span), errs.Corrupt)
	if ids, err := s.List(); !slices.Equal(ids, []uint64{1, 9}) {
		t.Errorf("the store lists %v, %v", ids, err)
	}
}

func TestVerifyFindsDamageThatCounts(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	s := segment.NewStore(vfs.OS(), root+dir)
	w := create(t, s, 1)
	first, second := mustAppend(t, w, 100, 1), mustAppend(t, w, 100, 2)
	end := second.span.Reach()
	must.OK(t, s.Verify(newBuffer(), 1, 1, end))
	wantKind(t, "beyond the file", s.Verify(newBuffer(), 1, 1, end+1), errs.Corrupt)
	wantKind(t, "as another segment", s.Verify(newBuffer(), 2, 1, end), errs.Corrupt)
	wantKind(t, "a missing replica", s.Verify(newBuffer(), 1, 2, end), errs.Corrupt)

	b, err := os.ReadFile(root + firstFile)
	must.OK(t, err)
	b[end-1] ^= 1
	must.OK(t, os.WriteFile(root+firstFile, b, 0o600))
	wantKind(t, "a flipped bit", s.Verify(newBuffer(), 1, 1, end), errs.Corrupt)
	must.OK(t, s.Verify(newBuffer(), 1, 1, first.span.Reach()))
	if records, err := s.ReadRecords(newBuffer(), 1, 1, segment.Start, end); int64(len(records)) != first.span.Reach()-segment.Start {
		t.Errorf("%d bytes of records before the damage, %v", len(records), err)
	}
}

func TestNoticesThatItsDirectoryIsSwapped(t *testing.T) {
	t.Parallel()
	at := t.TempDir() + dir
	s := segment.NewStore(vfs.OS(), at)
	want := func(when string, swapped bool) {
		t.Helper()
		if s.Swapped() != swapped || s.Swapped() {
			t.Fatalf("%s: want Swapped to be %v, and then false", when, swapped)
		}
	}
	want("at first", false)
	w := create(t, s, 1)
	mustAppend(t, w, 10, 1)
	must.OK(t, w.Sync())
	want("after the first segment", false)
	must.OK(t, os.Rename(at, at+".away"))
	want("without the directory", true)
	create(t, s, 3)
	want("after a segment in a new one", false)
	mustAppend(t, w, 10, 2)
	wantKind(t, "a sync in the old one", w.Sync(), errs.Corrupt)
	must.OK(t, errors.Join(os.Rename(at, at+".hidden"), os.Rename(at+".away", at)))
	want("with the first one again", true)
	must.OK(t, os.RemoveAll(at))
	want("after its removal", true)
	create(t, s, 2)

	s = segment.NewStore(vfs.OS(), at)
	create(t, s, 4)
	must.OK(t, os.RemoveAll(at))
	s.Swapped() // the first look of a worker that has just started
	create(t, s, 5)
}

func TestCompactionUsesHalfOfTheReserve(t *testing.T) {
	t.Parallel()
	const capacity, piece = 40 << 20, 64 << 10
	s := segment.NewStore(vfs.NewMem(capacity, 100), dir)
	fill := func(id uint64, compaction bool) (n int64) {
		w, err := s.Create(id, id, compaction)
		must.OK(t, err)
		defer w.Close()
		for ; ; n += piece {
			if _, err := tryAppend(w, piece, 0); err != nil {
				wantKind(t, "on a full disk", err, errs.NoSpace)
				return n
			}
		}
	}
	fill(1, false)
	if n := fill(2, true); n < capacity/40-2*piece || n > capacity/40+piece {
		t.Errorf("a compaction has written %d bytes to a full disk of %d", n, capacity)
	}
}

func remove(t *testing.T, s *segment.Store, ids ...uint64) {
	t.Helper()
	if gone, err := s.Remove(ids...); err != nil || !slices.Equal(gone, ids) {
		t.Fatalf("of %v, %v are gone: %v", ids, gone, err)
	}
}

func TestRemoveGoesOnAfterAFailure(t *testing.T) {
	t.Parallel()
	s := segment.NewStore(vfs.Faulty(newDisk(), vfs.Rule{Ops: []string{"remove"}, Nth: 1, Err: "EIO"}), dir)
	create(t, s, 1)
	create(t, s, 2)
	if gone, err := s.Remove(1, 2); err == nil || !slices.Equal(gone, []uint64{2}) {
		t.Errorf("%v are gone: %v", gone, err)
	}
}
