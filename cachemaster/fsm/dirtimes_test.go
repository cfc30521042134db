package fsm

import (
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"
)

func TestDirTimesAreBoundedAndKept(t *testing.T) {
	t.Parallel()
	s := open(t, filepath.Join(t.TempDir(), "state"))
	dir := func(uri, rel string) DirID { return DirIDOf(&Mount{URI: uri}, rel) }
	a, b, c, never, other := dir("s3://x", "a"), dir("s3://x", "b"), dir("s3://x", "c"), dir("s3://x", "d"), dir("s3://y", "a")
	want := func(s *Store, times map[DirID]int64) {
		t.Helper()
		for id, want := range times {
			if got, err := s.DirTime(id); got != want || err != nil {
				t.Errorf("%v has the time %d, want %d: %v", id, got, want, err)
			}
		}
	}
	set := func(times ...DirTime) Command { return Command{SetDirTimes: &SetDirTimes{Times: times}} }
	mustApply(t, s, entries(t, 1, set(DirTime{a, 10}, DirTime{b, 20}), set(DirTime{a, 30}, DirTime{b, 5}))...)
	want(s, map[DirID]int64{a: 30, b: 20, never: 0})

	_, tables, err := s.Export()
	restored := open(t, filepath.Join(t.TempDir(), "state"))
	if err != nil || restored.Import(tables) != nil {
		t.Fatal("no backup was restored", err)
	}
	err = restored.db.Update(func(tx *bbolt.Tx) error { return raiseDirTimes(tx, []DirTime{{c, 40}}, 2) })
	if err != nil {
		t.Fatal(err)
	}
	want(restored, map[DirID]int64{a: 30, b: 20, c: 40, never: 20, other: 0})
	if _, tables, err = restored.Export(); err != nil {
		t.Fatal(err)
	}
	for _, table := range tables {
		if n, ok := map[string]int{tableDirTimes: 3, tableDirOrder: 2}[table.Name]; ok && len(table.Records) != n {
			t.Errorf("%s has %d records, want %d", table.Name, len(table.Records), n)
		}
	}

	// An under-store without times does not need the file.
	if err := restored.Close(); err != nil {
		t.Fatal(err)
	}
	want(restored, map[DirID]int64{other: 0})
}
