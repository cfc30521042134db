package localfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/ufs"
)

// readAhead is how many names are read from a directory at once.
const readAhead = 1024

// bound is where the names of a directory start: behind key, or with it.
type bound struct {
	key       string
	inclusive bool
}

func (b bound) skips(key string) bool {
	return key < b.key || (key == b.key && !b.inclusive)
}

// start returns where After puts the start in dir: behind a file, or with the
// directory that After is in; false when all of dir is up to After.
func (l *listing) start(dir string) (bound, bool) {
	all := bound{inclusive: true}
	if l.opts.After == "" {
		return all, true
	}
	rest := l.opts.After
	if dir != "" {
		var in bool
		if rest, in = strings.CutPrefix(l.opts.After, dir+"/"); !in {
			return all, l.opts.After < dir+"/"
		}
	}
	if name, below, isDir := strings.Cut(rest, "/"); isDir {
		return bound{key: name + "/", inclusive: l.opts.Recursive || below != ""}, true
	}
	return bound{key: rest}, true
}

// name is an entry of a directory. Its key is the name, with a slash behind
// that of a directory: byte order of the keys is byte order of the paths.
type name struct {
	key  string
	link bool
	err  error // why it cannot be shown; nil: it can
}

// errNeither says that something has no place in a tree of files.
var errNeither = errors.New("neither a file nor a directory, but a socket, a pipe or a device")

// names returns the first names of a directory behind from, in order, and
// whether there are more.
func (l *listing) names(f *os.File, dir string, from bound) (names []name, more bool, err error) {
	const op = "list"
	s := l.store
	most := s.chunk
	if l.opts.Want > 0 {
		most = min(most, max(l.opts.Want, readAhead))
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, false, s.fail(op, dir, err)
	}
	for {
		if err := l.ctx.Err(); err != nil {
			return nil, false, errs.Wrap(err, op, s.uri(dir))
		}
		entries, err := f.ReadDir(readAhead)
		for _, e := range entries {
			if dir == l.top && !strings.HasPrefix(e.Name(), l.opts.Prefix) || more && e.Name() > names[most-1].key {
				continue
			}
			if n := l.name(dir, e); !from.skips(n.key) && !ufs.IsTemp(n.key) {
				names = append(names, n)
			}
		}
		// Twice the bound is let in before it is cut down again.
		if end := errors.Is(err, io.EOF); end || len(names) >= 2*most {
			slices.SortFunc(names, func(a, b name) int { return strings.Compare(a.key, b.key) })
			if len(names) > most {
				clear(names[most:])
				names, more = names[:most], true
			}
			if end {
				return names, more, nil
			}
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, false, s.fail(op, dir, err)
		}
	}
}

// name turns a directory entry into a name.
func (l *listing) name(dir string, e fs.DirEntry) name {
	n := name{key: e.Name(), link: e.Type()&fs.ModeSymlink != 0}
	isDir, isFile := e.IsDir(), e.Type().IsRegular()
	if n.link {
		a, err := l.tree.stat(ufs.Join(dir, e.Name()), 0)
		if err != nil {
			n.err = err
			return n
		}
		isDir, isFile = a.is(unix.S_IFDIR), a.is(unix.S_IFREG)
	}
	switch {
	case isDir:
		n.key += "/"
	case !isFile:
		n.err = errNeither
	}
	return n
}
