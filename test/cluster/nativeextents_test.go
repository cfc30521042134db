package cluster

import (
	"errors"
	"io"
	"os"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/must"
)

// growth returns by how many whole MiB a metric of all workers grows during a call.
func (h twoHosts) growth(t *testing.T, metric string, call func()) int {
	t.Helper()
	before := h.sum(t, metric)
	call()
	return int(h.sum(t, metric)-before) >> 20
}

const cacheUsed, bypassed = "millrace_tier_used_bytes", "millrace_worker_unkept_bytes_total"

// editsAreNotCached reads on the host that has no replica.
func editsAreNotCached(t *testing.T, h twoHosts) {
	const name = "/single/edited"
	data, cl := content("edited", 4<<20+5), h.on(t, 1)
	putFile(t, h.root+name, data)
	wantPath(t, cl, name, data)
	f := openFile(t, h.root+name, os.O_WRONLY|os.O_SYNC)
	edit := func(off int) {
		must.OK(t, second(f.WriteAt([]byte("line\n"), int64(off))))
		data = slices.Replace(data, off, min(off+5, len(data)), []byte("line\n")...)
		wantPath(t, cl, name, data)
	}
	if n := h.growth(t, cacheUsed, func() {
		must.Eventually(t, "an append leaves the host's copy in use", func() bool { return h.growth(t, bypassed, func() { edit(len(data)) }) == 0 })
		edit(1 << 20)
		edit(len(data))
	}); n > 4 { // the copy is written behind its first reader
		t.Errorf("three edits have put %d MiB into the caches", n)
	}
	if n := h.growth(t, cacheUsed, func() { h.run(t, "load", name) }); n < 4 {
		t.Errorf("a load has cached %d MiB", n)
	}
}

func holesAreNotCached(t *testing.T, h twoHosts) {
	f, data := openFile(t, h.a+"f", os.O_WRONLY|os.O_CREATE), make([]byte, 20<<20)
	copy(data[9<<20:], "data")
	must.OK(t, errors.Join(f.Truncate(20<<20), second(f.WriteAt([]byte("data"), 9<<20)), f.Close()))
	if n := h.growth(t, cacheUsed, func() {
		wantFile(t, h.b+"f", data)
		h.run(t, "load", h.dir)
		wantPath(t, h.on(t, 0), h.dir+"f", data)
	}); n > 1 {
		t.Errorf("four bytes take %d MiB of the caches", n)
	}
}

func allocationsCountOnce(t *testing.T, h twoHosts) {
	h.bind(t, "/allocation", "quota_bytes=4MiB")
	dir, data := h.root+"/allocation/", content("shared", 3<<20)
	f, other := openFile(t, dir+"f", os.O_RDWR|os.O_CREATE), openFile(t, dir+"other", os.O_RDWR|os.O_CREATE)
	reserve := func(f *os.File) error { return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, 3<<20) }
	must.OK(t, errors.Join(reserve(other), reserve(other)))
	wantError(t, reserve(f), unix.ENOSPC)
	must.OK(t, errors.Join(other.Truncate(0), reserve(f), second(f.WriteAt(data, 0)), f.Sync()))
	must.OK(t, errors.Join(second(io.Copy(other, f)), other.Close(), f.Close(), os.Remove(dir+"f"))) // by copy_file_range
	wantPath(t, h.on(t, 1), "/allocation/other", data)
}
