package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/disk"
)

// TestMountOfLostWrites: the disk of a worker loses what was cached while programs
// have it open below a mount. When the kernel has dropped it from its memory, they
// read the right bytes all the same, and so does whoever opens it then.
func TestMountOfLostWrites(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Mounts)
	const size = 200<<10 + 77 // one page
	c := prepare(t, 1, 1, func(cfg *Config) { cfg.Cache = "64MiB" })
	w := c.Workers()[0]
	thin, err := disk.NewThin(t.Context(), filepath.Join(t.TempDir(), "back"), w.CacheDir(), 128<<20)
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, thin.Close()) })
	mount, err := c.AddMount()
	must.OK(t, err)
	must.OK(t, c.Start(bounded(t)))
	files := c.source(t, 8, size, "ttl=100ms")
	c.settled(t, files)
	must.OK(t, mount.Start())
	must.OK(t, mount.Ready(bounded(t)))

	read := func(f *os.File, name string) error {
		got := make([]byte, size)
		if err := unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED); err != nil {
			return err
		}
		if _, err := f.ReadAt(got, 0); err != nil {
			return err
		}
		if !bytes.Equal(got, content(filepath.Base(name), size)) {
			return fmt.Errorf("%s: wrong bytes, %d are zeros", name, bytes.Count(got, []byte{0}))
		}
		return nil
	}
	open := func(name string) *os.File {
		f, err := os.Open(filepath.Join(mount.MountPoint, name))
		must.OK(t, err)
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	heal, err := thin.LoseWrites()
	must.OK(t, err)
	held := map[string]*os.File{}
	for name := range files {
		f := open(name)
		must.OK(t, read(f, name))
		must.OK(t, f.Close())
		held[name] = open(name) // it is cached, but not on the disk
	}
	readAll := func() {
		t.Helper()
		for name, f := range held {
			again := open(name)
			if err := errors.Join(read(f, name), read(again, name), again.Close()); err != nil {
				t.Error(err)
			}
		}
	}
	readAll()
	must.OK(t, w.Until(bounded(t), func() error {
		failed, err := w.Metric(t.Context(), "millrace_tier_io_errors_total")
		if err == nil && failed == 0 {
			err = fmt.Errorf("no sync has failed")
		}
		return err
	}))
	readAll()
	must.OK(t, heal())
	must.OK(t, c.DiskHasAll(bounded(t), w))
	must.OK(t, thin.Forget())
	readAll()
	for _, f := range held {
		must.OK(t, f.Close())
	}
	must.Eventually(t, "a repaired file is passed through", func() bool {
		for name := range files {
			f := open(name)
			must.OK(t, errors.Join(read(f, name), f.Close()))
		}
		n, _ := mount.Metric(t.Context(), `millrace_fuse_opens_total{mode="passthrough",reason="complete"}`)
		return n > 0
	})
}
