package vfs

import (
	"bytes"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// TestReadCached: what is in memory is read, what is on the disk alone is not.
func TestReadCached(t *testing.T) {
	testenv.Require(t, testenv.PageCache)
	testmode.Alone(t)
	f := openFile(t, OS(), filepath.Join(t.TempDir(), "f"))
	text := []byte("something that is longer than nothing")
	if _, err := f.WriteAt(text, 5000); err != nil {
		t.Fatal(err)
	}
	whole := int64(5000 + len(text))
	file, _ := OSFile(f)
	unlock := testenv.LockPages(t, file, 0, whole)
	if err := f.Sync(); err != nil {
		t.Fatal(err)
	}
	b := make([]byte, len(text))
	if !ReadCached(f, b, 5000) {
		t.Fatal("what was just written is not read from memory")
	}
	if !bytes.Equal(b, text) {
		t.Errorf("%q", b)
	}
	if ReadCached(f, b, 5001) {
		t.Error("bytes behind the end")
	}
	other := openFile(t, Faulty(OS()), filepath.Join(t.TempDir(), "f"))
	if ReadCached(other, b, 0) || Cached(other, 0, 1) {
		t.Error("a wrapped file is read past its wrapping")
	}
	if !Cached(f, 5000, 1) {
		t.Error("it is said not to be in memory")
	}
	unlock()
	if err := unix.Fadvise(int(file.Fd()), 0, whole, unix.FADV_DONTNEED); err != nil {
		t.Fatal(err)
	}
	if pages, err := cachedPages(int(file.Fd()), 0, whole); err != nil || pages != 0 {
		t.Fatalf("%d pages are in memory after they were dropped: %v", pages, err)
	}
	if Cached(f, 5000, 1) || Cached(f, 4096, whole-4096) {
		t.Error("it is said to be in memory")
	}
	// The kernel begins to read for ReadCached, and a quick disk may be done in time.
	clear(b)
	if ReadCached(f, b, 5000) && !bytes.Equal(b, text) {
		t.Errorf("what is not in memory reads as %q", b)
	}
	testenv.LockPages(t, file, 0, whole) // reads it
	if !ReadCached(f, b, 5000) || !Cached(f, 5000, int64(len(text))) {
		t.Error("it is said not to be in memory")
	}
}
