package native

import (
	"context"
	"errors"
	"io"
	"iter"
	"strings"

	"millrace/block"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/ufs"
)

// pageSize bounds the names that are read in one go, during which no tree changes.
const pageSize = 512

// Store is a volume as the namespace sees it: an under-store with names, and without bytes.
type Store struct {
	Trees  Trees
	Volume uint64
}

// Stat implements ufs.Store.
func (s Store) Stat(_ context.Context, p string) (info ufs.Info, err error) {
	err = s.Trees.Trees(func(t *tree.Tx) error {
		n, err := t.ResolveToRead(s.Volume, p, false)
		if errors.Is(err, errs.NotDir) {
			return errs.NotFound
		} else if err == nil {
			info = followed(t, n, p)
		}
		return err
	})
	return info, err
}

// Read implements ufs.Store.
func (Store) Read(context.Context, ufs.Object, block.Extent) (io.ReadCloser, error) {
	return nil, errs.Errorf(errs.Unsupported, "the bytes of native files are on the workers")
}

// Close implements ufs.Store.
func (Store) Close() error { return nil }

// List implements ufs.Store.
func (s Store) List(ctx context.Context, dir string, opts ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	return func(yield func(ufs.Info, error) bool) {
		l := &listing{opts: opts, dir: dir, after: opts.After}
		for first, done := true, false; !done; first = false {
			err := s.Trees.Trees(func(t *tree.Tx) error {
				n, err := t.ResolveToRead(s.Volume, dir, true)
				if err == nil && !n.IsDir() {
					err = errs.NotDir
				}
				if err == nil {
					done = l.readPage(t, n, first)
				}
				return errors.Join(err, ctx.Err())
			})
			if err != nil {
				yield(ufs.Info{}, err)
				return
			}
			for _, info := range l.page {
				if opts.Recursive && info.Type == ufs.Dir {
					l.leaveOut(info.Path)
				} else if !yield(info, nil) {
					return
				}
			}
		}
	}
}

// listing is a list under way.
type listing struct {
	opts  ufs.ListOptions
	dir   string
	after string // the key that was read last
	room  int    // for names in this page
	page  []ufs.Info
	// held are links to directories, the next one last. The tree has them at their names, and a
	// list at their keys, which end with a slash.
	held []ufs.Info
}

func (l *listing) leaveOut(link string) {
	if l.opts.LeftOut != nil {
		l.opts.LeftOut(ufs.LeftOut{Path: link, Err: errs.Errorf(errs.Unsupported, "it is a symbolic link to a directory")})
	}
}

// readPage reports whether it has read the last one.
func (l *listing) readPage(t *tree.Tx, dir tree.Inode, first bool) (done bool) {
	l.page, l.room = l.page[:0], pageSize
	if rest, ok := strings.CutPrefix(l.after, ufs.Join(l.dir, "")); ok && first && !l.opts.Recursive {
		l.holdSkipped(t, dir, rest)
	}
	if done = l.walk(t, dir, l.dir, l.opts.Prefix); done {
		l.release("")
	}
	return done
}

// holdSkipped finds the links whose names come before the start of the list, and whose keys do not.
func (l *listing) holdSkipped(t *tree.Tx, dir tree.Inode, start string) {
	start, _, _ = strings.Cut(start, "/")
	for end := 1; end <= len(start); end++ {
		if end < len(start) && start[end] > '/' {
			continue
		}
		if n := t.Lookup(dir.ID, start[:end]); len(n.GetTarget()) > 0 {
			if info := followed(t, n, ufs.Join(l.dir, start[:end])); info.Type == ufs.Dir {
				l.held = append(l.held, info)
			}
		}
	}
}

// walk reports whether it got to the end of a directory.
func (l *listing) walk(t *tree.Tx, dir tree.Inode, dirPath, prefix string) bool {
	base, from := ufs.Join(dirPath, ""), prefix
	if rest, ok := strings.CutPrefix(l.after, base); ok {
		from = max(from, strings.SplitAfterN(rest, "/", 2)[0])
	} else if l.after > base {
		return true
	}
	for key, n := range t.Children(dir.ID, from) {
		p, unread := base+strings.TrimSuffix(key, "/"), base+key > l.after
		switch {
		case !strings.HasPrefix(key, prefix):
			return true
		case unread && l.room == 0:
			return false
		case unread:
			l.after, l.room = base+key, l.room-1
		}
		if n.IsDir() && l.opts.Recursive {
			if !l.walk(t, n, p, "") {
				return false
			}
		} else if unread || n.IsDir() && l.after == l.opts.After { // the list may start within it
			l.add(followed(t, n, p), n)
		}
	}
	return true
}

func (l *listing) add(info ufs.Info, n tree.Inode) {
	switch {
	case l.opts.Recursive:
		l.page = append(l.page, info)
	case info.Type == ufs.Dir && !n.IsDir():
		l.release(info.Key())
		l.held = append(l.held, info)
	default:
		l.release(info.Key())
		l.addChild(info)
	}
}

// release adds the held links that come before a key; all for "".
func (l *listing) release(before string) {
	for i := len(l.held) - 1; i >= 0 && (before == "" || l.held[i].Key() < before); i-- {
		l.addChild(l.held[i])
		l.held = l.held[:i]
	}
}

func (l *listing) addChild(info ufs.Info) {
	if l.opts.Has(l.dir, info.Key()) {
		l.page = append(l.page, info)
	}
}
