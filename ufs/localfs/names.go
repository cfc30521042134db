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
	"millrace/ufs/internal/backend"
)

// readAhead is how many names are read from a directory at once.
const readAhead = 1024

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
func (l *listing) names(f *os.File, dir string, from backend.Bound) (names []name, more bool, err error) {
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
			if n := l.name(dir, e); !from.Skips(n.key) && !ufs.IsTemp(n.key) {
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
