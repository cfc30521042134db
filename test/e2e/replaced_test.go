package e2e_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"millrace/internal/must"
	"millrace/internal/testenv"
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
				if b, err := os.ReadFile(filepath.Join(u.MountPoint, key)); err != nil || !bytes.Equal(b, now) {
					t.Errorf("%d bytes were replaced: %d are read, %v", size, len(b), err)
				}
				key = fmt.Sprintf("deleted/%04d.bin", i)
				s.Delete(t, key)
				if b, err := os.ReadFile(filepath.Join(u.MountPoint, key)); !errors.Is(err, fs.ErrNotExist) {
					t.Errorf("%d bytes were deleted: %d are read, %v", size, len(b), err)
				}
			}
		})
	}
}

// TestReplacedInASlowBucket: the first open waits for the answer that its version is gone.
func TestReplacedInASlowBucket(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.fill(t, "replaced", 100_000)
	const key = "replaced/0000.bin"
	u := newUp(t, s, true, "--ufs-opt", "ttl=1h")
	u.start()
	defer u.stop()
	_, err := os.Stat(filepath.Join(u.MountPoint, key))
	must.OK(t, err)
	now := content("another", 1000)
	s.Put(t, key, now)
	s.proxy.Inject(func(_ *http.Request, op string) (fault testenv.Fault) {
		if op == testenv.OpGet {
			fault.Delay = 1500 * time.Millisecond
		}
		return fault
	})
	if b, err := os.ReadFile(filepath.Join(u.MountPoint, key)); err != nil || !bytes.Equal(b, now) {
		t.Errorf("%d bytes are read, %v", len(b), err)
	}
}
