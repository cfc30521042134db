package localfs

import (
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"millrace/internal/nspath"
)

// Bounds of one lookup: as many symbolic links as the kernel follows, and more
// steps than the longest path has names.
const (
	maxLinks = 40
	maxSteps = 1 << 14
)

// errLeaves says that a name leads out of the served directory.
var errLeaves = errors.New("it leads out of the under-store")

// tree is the served directory, open for one call. Names are looked up in it
// one by one, each in the open directory before it, and the kernel follows no
// symbolic link: whatever is swapped in meanwhile, nothing outside is opened.
type tree struct {
	dir  string // its name
	root int
	host *host // nil until a symbolic link leads up, or to an absolute name
	// detour, unless it is nil, is told of the open directories that a link at the end of a name leads through,
	// except for those that the link itself is in.
	detour func(dir int) error
}

func openTree(dir string) (*tree, error) {
	t := &tree{dir: dir}
	return t, uninterrupted(func() (err error) {
		t.root, err = unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		return err
	})
}

func (t *tree) close() { _ = unix.Close(t.root) } // nothing was written

// stat returns the attributes of what name leads to.
func (t *tree) stat(name string, flags int) (a attributes, err error) {
	err = t.at(name, flags, func(dir int, base string) error {
		if a, err = statAt(dir, base, flags); err == nil && a.is(unix.S_IFLNK) {
			return unix.ELOOP
		}
		return err
	})
	return a, err
}

// open opens what name leads to for reading. It waits for no writer of a pipe.
func (t *tree) open(name string, flags int) (f *os.File, err error) {
	err = t.at(name, flags, func(dir int, base string) error {
		fd, err := openat(dir, base, unix.O_RDONLY|unix.O_NONBLOCK)
		if err == nil {
			_ = unix.SetNonblock(fd, false) // else package os has the kernel poll it
			f = os.NewFile(uintptr(fd), path.Join(t.dir, name))
		}
		return err
	})
	return f, err
}

// openat opens name in the open directory dir. A symbolic link is unix.ELOOP,
// or unix.ENOTDIR where a directory is wanted.
func openat(dir int, name string, flags int) (fd int, err error) {
	return fd, uninterrupted(func() error {
		fd, err = unix.Openat(dir, name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		return err
	})
}

// at calls do with the open directory that holds what name leads to, and with
// its name there, "." for the root. For a symbolic link do returns unix.ELOOP,
// and is called again with what the link leads to.
func (t *tree) at(name string, flags int, do func(dir int, base string) error) error {
	err := t.lookUp(name, flags, do)
	if errors.Is(err, unix.ESTALE) {
		// The server has another directory than the one that the kernel knew by
		// one of the names, and the kernel has learned that now.
		err = t.lookUp(name, flags, do)
	}
	return err
}

func (t *tree) lookUp(name string, flags int, do func(dir int, base string) error) error {
	w := &walk{tree: t, dir: t.root, todo: components(name)}
	defer w.restart(nil)
	for range maxSteps {
		var err error
		switch {
		case len(w.todo) > 0 && w.todo[0] == "..":
			err = w.up()
		case len(w.todo) > 1:
			err = w.enter()
		default:
			if err = w.arrive(flags, do); err == nil {
				return nil
			}
			err = w.follow(err)
		}
		if err != nil {
			return err
		}
	}
	return unix.ELOOP
}

// walk is one lookup under way.
type walk struct {
	tree  *tree
	dir   int      // the open directory that it has come to
	done  []string // the names of the directories down to it; none is a link
	todo  []string // the names that follow
	links int

	beyond bool     // it has followed a link at the end of the name
	home   []string // done at that link
}

// move leaves the open directory for another one.
func (w *walk) move(dir int, done, todo []string) {
	if w.dir != w.tree.root {
		_ = unix.Close(w.dir) // nothing was written
	}
	w.dir, w.done, w.todo = dir, done, todo
}

// restart goes on from the root with these names.
func (w *walk) restart(names []string) { w.move(w.tree.root, nil, names) }

// enter goes down into the next directory.
func (w *walk) enter() error {
	fd, err := openat(w.dir, w.todo[0], unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return w.follow(err)
	}
	w.move(fd, append(w.done, w.todo[0]), w.todo[1:])
	if w.beyond && w.tree.detour != nil && !slices.Equal(w.done, w.home[:min(len(w.done), len(w.home))]) {
		return w.tree.detour(fd)
	}
	return nil
}

// arrive calls do with the last name.
func (w *walk) arrive(flags int, do func(dir int, base string) error) error {
	if len(w.todo) == 0 {
		return do(w.dir, ".")
	}
	if flags&fresh != 0 {
		// NFS looks up anew what it remembers of a directory once it knows that
		// the directory has changed.
		if _, err := statAt(w.dir, "", flags); err != nil {
			return err
		}
	}
	return do(w.dir, w.todo[0])
}

// up leaves as many directories as names say. It comes down from the root
// again: the directory that is open may have been moved.
func (w *walk) up() error {
	for len(w.todo) > 0 && w.todo[0] == ".." {
		if len(w.done) == 0 {
			h, err := w.tree.names()
			if err != nil {
				return err
			}
			names, err := h.below(path.Dir(h.root), w.todo[1:])
			w.restart(names)
			return err
		}
		w.done, w.todo = w.done[:len(w.done)-1], w.todo[1:]
	}
	w.restart(slices.Concat(w.done, w.todo))
	return nil
}

// follow replaces the next name, which could not be used as it is, by what it
// leads to. If it is no symbolic link, that is not why, and cause is returned.
func (w *walk) follow(cause error) error {
	if len(w.todo) == 0 || !errors.Is(cause, unix.ELOOP) && !errors.Is(cause, unix.ENOTDIR) {
		return cause
	}
	target, err := readlink(w.dir, w.todo[0])
	if err != nil {
		return cause
	}
	if w.links++; w.links > maxLinks {
		return unix.ELOOP
	}
	names, rest := components(target), w.todo[1:]
	if len(rest) == 0 && !w.beyond {
		w.beyond, w.home = true, slices.Clone(w.done)
	}
	if path.IsAbs(target) {
		if names, err = w.tree.absolute(target); err != nil {
			return err
		}
		w.restart(nil)
	}
	w.todo = slices.Concat(names, rest)
	return nil
}

// absolute returns the names by which an absolute name of this host is reached
// from the root, or errLeaves.
func (t *tree) absolute(name string) ([]string, error) {
	if rest, ok := nspath.Rel(name, t.dir); ok {
		return components(rest), nil
	}
	h, err := t.names()
	if err != nil {
		return nil, err
	}
	return h.below("/", components(name))
}

// names returns what this host calls the served directory.
func (t *tree) names() (*host, error) {
	if t.host == nil {
		h, err := newHost(t.dir)
		if err != nil {
			return nil, fmt.Errorf("%w, as far as can be known: %w", errLeaves, err)
		}
		t.host = h
	}
	return t.host, nil
}

// components returns the names that a path goes by.
func components(name string) []string {
	return slices.DeleteFunc(strings.Split(name, "/"), func(s string) bool { return s == "" || s == "." })
}

// readlink returns where the symbolic link name in the open directory dir leads.
func readlink(dir int, name string) (string, error) {
	buf := make([]byte, unix.PathMax)
	n := 0
	err := uninterrupted(func() (err error) {
		n, err = unix.Readlinkat(dir, name, buf)
		return err
	})
	if err != nil {
		return "", err
	}
	return string(buf[:n]), nil
}
