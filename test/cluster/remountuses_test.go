package cluster

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/must"
	"millrace/internal/testmode"
)

// use begins something in a directory, and returns what checks it after a remount. other is that directory in a second mount.
type use func(t *testing.T, dir, other string) (check func())

// beginUses returns the checks of some, or else of all in this file.
func beginUses(t *testing.T, dir, other string, uses ...use) (check func()) {
	t.Helper()
	var checks []func()
	if uses == nil {
		uses = []use{useWriters, useReaders, useObjectReader, useRemoved, useMapping, useDirectory, useLocks}
	}
	for _, begin := range uses {
		checks = append(checks, begin(t, dir, other))
	}
	return func() {
		for _, check := range checks {
			check()
		}
	}
}

func wantOpen(t *testing.T, f *os.File, want []byte) {
	t.Helper()
	if err := yields(fromStart(f), want); err != nil {
		t.Errorf("%s: %v", f.Name(), err)
	}
}

func useWriters(t *testing.T, dir, other string) func() {
	t.Helper()
	old, data := []byte("old,"), content("checkpoint", 5<<20+7)
	putFile(t, dir+"log", old)
	putFile(t, dir+"rewritten", old)
	log, rewritten := openFile(t, dir+"log", os.O_RDWR|os.O_APPEND), openFile(t, dir+"rewritten", os.O_RDWR|os.O_TRUNC)
	made := openFile(t, dir+"made", os.O_RDWR|os.O_CREATE|os.O_EXCL)
	before, err := made.Stat()
	must.OK(t, errors.Join(err, second(log.WriteString("before,")), second(rewritten.Write(data[:4<<20])), second(made.Write(data))))
	return func() {
		wantFile(t, other+"rewritten", old)
		wantOpen(t, made, data)
		must.OK(t, errors.Join(second(log.WriteString("after")), second(rewritten.Write(data[4<<20:])), log.Close(), rewritten.Close(), made.Close()))
		wantFile(t, other+"log", []byte("old,before,after"))
		wantFile(t, other+"rewritten", data)
		wantFile(t, other+"made", data)
		if after, err := os.Stat(dir + "made"); !os.SameFile(before, after) {
			t.Errorf("a new file has another inode number: %v", err)
		}
	}
}

// useReaders has a file passed through, where the kernel can, and one renamed.
func useReaders(t *testing.T, dir, _ string) func() {
	t.Helper()
	data := content("shard", 2<<20)
	putFile(t, dir+"cached", data)
	must.OK(t, os.Chmod(dir+"cached", 0o444))
	wantFile(t, dir+"cached", data)
	putFile(t, dir+"moved", data)
	cached, moved := openFile(t, dir+"cached", os.O_RDONLY), openFile(t, dir+"moved", os.O_RDONLY)
	must.OK(t, os.Rename(dir+"moved", dir+"there"))
	return func() {
		wantFile(t, dir+"cached", data)
		wantOpen(t, cached, data)
		wantOpen(t, moved, data)
		must.OK(t, errors.Join(cached.Close(), moved.Close()))
		wantFile(t, dir+"cached", data)
	}
}

// useObjectReader has a file open from before it entered the tree of write-back. eachRemount has planted it.
func useObjectReader(t *testing.T, dir, _ string) func() {
	t.Helper()
	if !strings.HasSuffix(dir, "/back/") {
		return func() {}
	}
	reader := openFile(t, dir+"object", os.O_RDONLY)
	edit := func(text, want string) {
		f := openFile(t, dir+"object", os.O_WRONLY)
		must.OK(t, errors.Join(second(f.WriteString(text)), f.Close()))
		wantOpen(t, reader, []byte(want))
	}
	edit("O", "Object")
	return func() {
		edit("OB", "OBject")
		edit("a longer text", "a longer text")
		must.OK(t, reader.Close())
	}
}

func useRemoved(t *testing.T, dir, _ string) func() {
	t.Helper()
	data := content("removed", 3<<20)
	putFile(t, dir+"read", data)
	read, scratch := openFile(t, dir+"read", os.O_RDONLY), openFile(t, dir+"scratch", os.O_RDWR|os.O_CREATE)
	must.OK(t, errors.Join(os.Remove(dir+"read"), os.Remove(dir+"scratch"), second(scratch.Write(data))))
	return func() {
		for _, f := range []*os.File{read, scratch} {
			wantOpen(t, f, data)
			must.OK(t, f.Close())
			wantError(t, second(os.Stat(f.Name())), unix.ENOENT)
		}
	}
}

func useMapping(t *testing.T, dir, other string) func() {
	t.Helper()
	data := content("mapped", 3<<20)
	putFile(t, dir+"mapped", data)
	f := openFile(t, dir+"mapped", os.O_RDWR)
	m, err := unix.Mmap(int(f.Fd()), 0, len(data), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must.OK(t, err)
	m[0]++
	return func() {
		m[len(m)-1]++
		must.OK(t, errors.Join(unix.Msync(m, unix.MS_SYNC), unix.Munmap(m), f.Close()))
		data[0]++
		data[len(m)-1]++
		wantFile(t, other+"mapped", data)
	}
}

// useDirectory is halfway through `rm -r` of a directory that was renamed.
func useDirectory(t *testing.T, dir, _ string) func() {
	t.Helper()
	must.OK(t, os.Mkdir(dir+"d", 0o755))
	for i := range testmode.Size(40, 1500) {
		must.OK(t, os.Mkdir(fmt.Sprintf("%sd/%0240d", dir, i), 0o755))
	}
	d := openFile(t, dir+"d", os.O_RDONLY)
	must.OK(t, os.Rename(dir+"d", dir+"e"))
	remove := func(n int) {
		names, err := d.Readdirnames(n)
		for _, name := range names {
			err = errors.Join(err, unix.Unlinkat(int(d.Fd()), name, unix.AT_REMOVEDIR))
		}
		must.OK(t, err)
	}
	remove(10)
	return func() {
		remove(-1)
		must.OK(t, errors.Join(d.Close(), os.Remove(dir+"e")))
	}
}

// useLocks holds a lock of each kind, and waits for one of them in the same mount.
func useLocks(t *testing.T, dir, other string) func() {
	t.Helper()
	putFile(t, dir+"lock", nil)
	held, next, remote := openFile(t, dir+"lock", os.O_RDWR), openFile(t, dir+"lock", os.O_RDWR), openFile(t, other+"lock", os.O_RDWR)
	flock := func(f *os.File, how int) error { return unix.Flock(int(f.Fd()), how) }
	ranged := func(f *os.File, kind int16) error {
		return unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: kind, Len: 10})
	}
	must.OK(t, errors.Join(flock(held, unix.LOCK_EX), ranged(held, unix.F_WRLCK)))
	granted := make(chan error, 1)
	go func() { granted <- flock(next, unix.LOCK_EX) }()
	return func() {
		wantError(t, flock(remote, unix.LOCK_EX|unix.LOCK_NB), unix.EAGAIN)
		wantError(t, ranged(remote, unix.F_WRLCK), unix.EAGAIN)
		wantError(t, ranged(next, unix.F_WRLCK), unix.EAGAIN)
		if len(granted) > 0 {
			t.Error("the wait for a lock has ended while that is held")
		}
		must.OK(t, errors.Join(ranged(held, unix.F_UNLCK), flock(held, unix.LOCK_UN)))
		must.OK(t, errors.Join(<-granted, flock(next, unix.LOCK_UN), flock(remote, unix.LOCK_EX|unix.LOCK_NB), ranged(remote, unix.F_WRLCK)))
		must.OK(t, errors.Join(held.Close(), next.Close(), remote.Close()))
	}
}
