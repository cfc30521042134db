package hdfsfs

import (
	"context"
	"errors"
	"io"
	"iter"
	"slices"
	"strings"
	"sync"

	"github.com/colinmarc/hdfs/v2"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

// batch is how many entries one call lists: as many as a NameNode answers at
// once, unless it is told otherwise.
const batch = 1000

// aclsAhead bounds the entries whose ACLs are read at a time.
const aclsAhead = 64

// List streams what is in dir: the children in the order of the NameNode, unless
// ufs.ListOptions want another, or all files in byte order of their paths. For that a directory
// is read to its end, and again for each part of the list. Entries that are removed meanwhile
// are skipped silently.
func (s *Store) List(ctx context.Context, dir string, opts ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	return backend.List(func(emit func(ufs.Info) error) error {
		if err := s.check(ctx, "list", dir); err != nil {
			return err
		}
		l := &listing{store: s, ctx: ctx, top: dir, opts: opts, emit: emit}
		var err error
		if opts.Recursive || opts.Ordered || opts.After != "" {
			err = l.inOrder(dir)
		} else {
			err = l.children()
		}
		if err != nil {
			return err
		}
		return l.flush()
	})
}

// ReadsWhole says that each part of a directory's list costs as much; see ufs.ReadsWhole.
func (s *Store) ReadsWhole() bool { return true }

// listing is one List under way.
type listing struct {
	store *Store
	ctx   context.Context //nolint:containedctx // a listing is one call
	top   string          // the directory that is listed
	opts  ufs.ListOptions
	emit  func(ufs.Info) error
	held  []entry // that are not shown yet
}

// children yields what is in one directory.
func (l *listing) children() error {
	for e, err := range l.entries(l.top) {
		if err != nil {
			return l.failed(l.top, err)
		}
		if err := l.add(e); err != nil {
			return err
		}
	}
	return nil
}

// add shows an entry. From one with an ACL on they are held, so that the requests for those run in parallel.
func (l *listing) add(e entry) error {
	if l.held = append(l.held, e); len(l.held) < aclsAhead && l.held[0].withACL != nil {
		return nil
	}
	return l.flush()
}

// flush shows the entries that are held.
func (l *listing) flush() error {
	held, failures := l.held, make([]error, len(l.held))
	l.held = l.held[:0]
	var requests sync.WaitGroup
	for i, e := range held {
		if e.withACL != nil {
			requests.Go(func() { failures[i] = l.store.addACL(l.ctx, e.info.Path, e.withACL, modeOf(e.withACL), e.info.Attr) })
		}
	}
	requests.Wait()
	for i, e := range held {
		var err error
		if failures[i] != nil {
			err = l.failed(e.info.Path, failures[i])
		} else {
			err = l.show(e)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// show yields an entry, or tells that it is left out.
func (l *listing) show(e entry) error {
	if err := l.ctx.Err(); err != nil {
		return l.store.fail("list", e.info.Path, err)
	}
	if e.unfit != nil {
		return backend.LeaveOut(&l.opts, e.info.Path, errs.E(errs.Unsupported, "list", l.store.uri(e.info.Path), e.unfit))
	}
	return l.emit(e.info)
}

// failed returns nil if the list can go on although dir could not be listed: it was removed
// since its name was read, or only it fails, which is reported to LeftOut.
func (l *listing) failed(dir string, err error) error {
	err = l.store.fail("list", dir, err)
	if dir == l.top || l.ctx.Err() != nil {
		return err
	}
	switch errs.KindOf(err) {
	case errs.NotFound, errs.NotDir:
		return nil
	case errs.Unsupported:
		return err // of all files of the cluster
	case errs.Permission:
	default:
		if _, topErr := l.store.status(l.ctx, l.top, extras{}); topErr != nil {
			return err // of all that is listed
		}
	}
	return backend.LeaveOut(&l.opts, dir, err)
}

// entry is what a NameNode lists. Its info says no more than the path if it
// cannot be shown.
type entry struct {
	info    ufs.Info
	unfit   error            // why it cannot be shown; nil: it can
	withACL *hdfs.FileStatus // nil unless it has one, which info still lacks
}

// The reasons why an entry has no place in a tree of files.
var (
	errLink = errors.New("a symbolic link of HDFS, which is not followed")
	errName = errors.New("the name is no path of HDFS")
)

// entries streams one directory in the order of the NameNode.
func (l *listing) entries(dir string) iter.Seq2[entry, error] {
	return func(yield func(entry, error) bool) {
		after := ""
		for {
			list, err := l.store.list(l.ctx, dir, after)
			if err != nil {
				yield(entry{}, err)
				return
			}
			for _, st := range list {
				name := string(st.GetPath())
				after = name
				if name == "" {
					continue // dir is a file by now
				}
				if dir == l.top && !strings.HasPrefix(name, l.opts.Prefix) || ufs.IsTemp(name) {
					continue
				}
				e, err := l.entry(ufs.Join(dir, name), st)
				if !yield(e, err) || err != nil {
					return
				}
			}
			if len(list) < batch {
				return
			}
		}
	}
}

// entry describes what is at path.
func (l *listing) entry(path string, st *hdfs.FileStatus) (entry, error) {
	if !validPath(path) {
		return entry{info: ufs.Info{Path: path}, unfit: errName}, nil
	}
	info, err := l.store.info(path, st)
	if errors.Is(err, errs.NotFound) {
		return entry{info: ufs.Info{Path: path}, unfit: errLink}, nil
	}
	if hasACL(st) {
		return entry{info: info, withACL: st}, err
	}
	return entry{info: info}, err
}

// list asks for the entries of dir behind the name after, batch at most; fewer
// are the last ones.
func (s *Store) list(ctx context.Context, dir, after string) ([]*hdfs.FileStatus, error) {
	var out []*hdfs.FileStatus
	err := s.nameNode.call(ctx, ufs.OpList, extras{after: after}, func(c *hdfs.Client) error {
		f, err := c.Open(s.path(dir))
		if err != nil {
			return err
		}
		if !f.Stat().IsDir() {
			return errs.E(errs.NotDir, "", "", nil)
		}
		list, err := f.Readdir(batch)
		if err != nil && !errors.Is(err, io.EOF) { // there is nothing
			return err
		}
		out = out[:0]
		for _, fi := range list {
			if st, ok := fi.Sys().(*hdfs.FileStatus); ok {
				out = append(out, st)
			}
		}
		return nil
	})
	return out, err
}

// inOrder yields what is in dir in byte order, or all files below it.
func (l *listing) inOrder(dir string) error {
	from, some := backend.Start(&l.opts, dir)
	if !some {
		return nil
	}
	from.Key = ufs.Join(dir, from.Key) // the keys of entries are whole paths
	for {
		chunk, more, err := l.sorted(dir, from)
		if err != nil {
			if err := l.flush(); err != nil {
				return err
			}
			return l.failed(dir, err)
		}
		for _, e := range chunk {
			if e.info.Type == ufs.Dir && l.opts.Recursive {
				err = l.inOrder(e.info.Path)
			} else {
				err = l.add(e)
			}
			if err != nil {
				return err
			}
		}
		if !more {
			return nil
		}
		from = backend.Bound{Key: chunk[len(chunk)-1].info.Key()}
		l.opts.Want = 0 // a caller that goes on may want all
	}
}

// sorted returns the first entries of a directory behind from, in order, and
// whether there are more. The order of a NameNode is another.
func (l *listing) sorted(dir string, from backend.Bound) (out []entry, more bool, err error) {
	most := l.store.chunk
	if l.opts.Want > 0 {
		most = min(most, max(l.opts.Want, batch))
	}
	cut := func() {
		slices.SortFunc(out, func(a, b entry) int { return ufs.CompareKeys(&a.info, &b.info) })
		if len(out) > most {
			clear(out[most:])
			out, more = out[:most], true
		}
	}
	for e, err := range l.entries(dir) {
		if err != nil {
			return nil, false, err
		}
		if from.Skips(e.info.Key()) || more && ufs.CompareKeys(&e.info, &out[most-1].info) > 0 {
			continue
		}
		// Twice the bound is let in before it is cut down again.
		if out = append(out, e); len(out) >= 2*most {
			cut()
		}
	}
	cut()
	return out, more, nil
}
