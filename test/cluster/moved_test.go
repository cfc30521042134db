package cluster

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/must"
)

// usesOfNames are calls about the names below a path, which begins at a descriptor unless it is absolute.
var usesOfNames = map[string]func(fd int, p string) error{
	"open":          func(fd int, p string) error { return openAt(fd, p+"linked") },
	"open below":    func(fd int, p string) error { return openAt(fd, p+"sub/f") },
	"open by link":  func(fd int, p string) error { return openAt(fd, p+"symlink") },
	"open a folder": func(fd int, p string) error { return openAt(fd, p+"sub") },
	"stat":          func(fd int, p string) error { return unix.Fstatat(fd, p+"linked", new(unix.Stat_t), 0) },
	"unlink":        func(fd int, p string) error { return unix.Unlinkat(fd, p+"linked", 0) },
	"rename":        func(fd int, p string) error { return unix.Renameat(fd, p+"linked", fd, p+"sub/g") },
}

func openAt(dir int, p string) error {
	fd, err := unix.Openat(dir, p, unix.O_RDONLY, 0)
	if err != nil {
		return err
	}
	return unix.Close(fd)
}

// movedDirectoriesLoseTheirPaths has one host move a directory whose name the other's kernel has cached. The names
// of links are never cached, so the kernel asks about them as about any name that has expired before its directory's.
func movedDirectoriesLoseTheirPaths(t *testing.T, h twoHosts) {
	runtime.LockOSThread() // a mount tells retries by their threads
	defer runtime.UnlockOSThread()
	putFile(t, h.a+"outside", nil)
	moved := func(name string) (fd int) {
		a, b := h.a+name, h.b+name
		must.OK(t, errors.Join(os.MkdirAll(a+"/sub", 0o755), os.WriteFile(a+"/sub/f", nil, 0o644), os.WriteFile(a+"/linked", nil, 0o644),
			os.Link(a+"/linked", a+"/twin"), os.Symlink("../outside", a+"/symlink")))
		dir := openFile(t, b, os.O_RDONLY)
		must.OK(t, errors.Join(second(os.Stat(b+"/linked")), second(os.Stat(b+"/symlink")), os.Rename(a, a+" moved")))
		return int(dir.Fd())
	}
	for name, use := range usesOfNames {
		moved(name)
		if err := use(unix.AT_FDCWD, h.b+name+"/"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s by the old path: %v", name, err)
		}
		if err := use(moved(name+" at"), ""); err != nil {
			t.Errorf("%s by a descriptor: %v", name, err)
		}
	}
	_, err := unix.ReadDirent(moved("listed"), make([]byte, 4096))
	must.OK(t, err)
	wantError(t, openAt(unix.AT_FDCWD, h.b+"listed/sub/f"), fs.ErrNotExist)
}
