package testenv

import (
	"os"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// LockPages keeps n bytes of f at off in the page cache, until unlock is called or the test ends.
// A kernel may reclaim a clean page at any time, even while memory is free, and a page that it has
// failed to write counts as clean.
func LockPages(tb testing.TB, f *os.File, off, n int64) (unlock func()) {
	tb.Helper()
	mapped, err := unix.Mmap(int(f.Fd()), off, int(n), unix.PROT_READ, unix.MAP_SHARED|unix.MAP_LOCKED)
	if err != nil {
		tb.Errorf("lock the pages of %s: %v", f.Name(), err)
		return func() {}
	}
	unlock = sync.OnceFunc(func() {
		if err := unix.Munmap(mapped); err != nil {
			tb.Errorf("unlock the pages of %s: %v", f.Name(), err)
		}
	})
	tb.Cleanup(unlock)
	return unlock
}
