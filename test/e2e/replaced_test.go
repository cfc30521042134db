package e2e_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"millrace/internal/must"
)

// TestReplacedAfterListing replaces and deletes objects that the mount was told of a
// moment ago, which it believes for a minute. Already the first open sees it, also
// right behind a load job that has cached the new version.
func TestReplacedAfterListing(t *testing.T) {
	t.Parallel()
	for _, option := range []string{"passthrough=auto", "passthrough=off", "no_open"} {
		t.Run(option, func(t *testing.T) {
			t.Parallel()
			s := newStore(t)
			sizes := []int64{4, 100_000, 300_000, 3 << 20}
			s.fill(t, "replaced", sizes...)
			s.fill(t, "deleted", sizes...)
			u := newUp(t, s, true, "--mount-opt", option)
			u.start()
			defer u.stop()
			for key, size := range s.objects {
				if info, err := os.Stat(filepath.Join(u.MountPoint, key)); err != nil || info.Size() != size {
					t.Fatal(info, err)
				}
			}
			for i, size := range sizes {
				key := fmt.Sprintf("replaced/%04d.bin", i)
				now := content("another", size+1000)
				s.Put(t, key, now)
				if i%2 == 1 {
					u.run("load", "/"+key)
				}
				if b, err := readAtFirstOpen(t, filepath.Join(u.MountPoint, key)); err != nil || !bytes.Equal(b, now) {
					t.Errorf("%d bytes were replaced: %d are read, %v", size, len(b), err)
				}
				key = fmt.Sprintf("deleted/%04d.bin", i)
				s.Delete(t, key)
				if b, err := readAtFirstOpen(t, filepath.Join(u.MountPoint, key)); !errors.Is(err, fs.ErrNotExist) {
					t.Errorf("%d bytes were deleted: %d are read, %v", size, len(b), err)
				}
			}
		})
	}
}

// readAtFirstOpen reads a file. An open waits a second for the under-store to confirm its version, and
// then leaves that to the read. Only an open that took so long may be followed by ESTALE, and is repeated.
func readAtFirstOpen(t *testing.T, path string) ([]byte, error) {
	t.Helper()
	began := time.Now()
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	took := time.Since(began)
	b, err := io.ReadAll(f)
	must.OK(t, f.Close())
	if errors.Is(err, syscall.ESTALE) && took >= time.Second {
		t.Logf("the open of %s took %v", path, took)
		return os.ReadFile(path)
	}
	return b, err
}
