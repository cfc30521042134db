package fsm

import (
	"path/filepath"
	"slices"
	"testing"
)

// TestEarlier binds an under-store again: it may have the ID that it had, and only
// as long as nothing else has it.
func TestEarlier(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "s.db")
	s := open(t, path)
	bind := func(key string, p Path, uri string, blockSize int64, id uint64) Command {
		return Command{Key: key, AddUFS: &AddUFS{Path: p, URI: uri, BlockSize: blockSize, Freshness: FreshTTL, ID: id}}
	}
	index := uint64(1)
	do := func(c Command) Result {
		t.Helper()
		r, ok := s.ApplyBatch(entries(t, index, c))[0].(Result)
		index++
		if !ok {
			t.Fatalf("no result of %+v", c)
		}
		return r
	}
	earlier := func(what, uri string, blockSize int64, want ...uint64) {
		t.Helper()
		if got, err := s.Earlier(uri, blockSize); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %v, %v, want %v", what, got, err, want)
		}
	}
	do(bind("k1", "/a", "s3://a", 1<<20, 0))
	do(bind("k2", "/b", "s3://a", 1<<20, 0))
	do(bind("k3", "/c", "s3://c", 1<<20, 0))
	earlier("all are bound", "s3://a", 1<<20)
	for _, p := range []Path{"/a", "/b", "/c"} {
		do(Command{RemoveUFS: &RemoveUFS{Path: p}})
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = open(t, path)
	earlier("the last one first", "s3://a", 1<<20, 2, 1)
	earlier("another URI", "s3://c", 1<<20, 3)
	earlier("another block size", "s3://a", 2<<20)

	for _, tc := range []struct {
		path     Path
		id, want uint64
	}{
		{"/other", 1, 1},
		{"/taken", 1, 4},
		{"/unknown", 99, 5},
		{"/new", 0, 6},
	} {
		r := do(bind("k"+string(tc.path), tc.path, "s3://a", 1<<20, tc.id))
		if r.Err != nil || r.Mount.ID != tc.want {
			t.Errorf("%s: %+v, want mount %d", tc.path, r, tc.want)
		}
	}
	earlier("some are bound again", "s3://a", 1<<20, 2)
}
