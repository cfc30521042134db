package hdfsfs

import (
	"context"
	"errors"
	"io"
	"iter"
	"slices"
	"strings"

	"github.com/colinmarc/hdfs/v2"

	"millrace/internal/errs"
	"millrace/ufs"
)

// batch is how many entries one call lists: as many as a NameNode answers at
// once, unless it is told otherwise.
const batch = 1000

// List streams what is in dir: the children in the order of the NameNode, unless
// ufs.ListOptions want another, or all files in byte order of their paths. For that a
// directory is read to its end, and again for each part of the list. What goes away meanwhile is left out
// without a word.
func (s *Store) List(ctx context.Context, dir string, opts ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	return func(yield func(ufs.Info, error) bool) {
		err := s.check(ctx, "list", dir)
		if err == nil {
			l := &listing{store: s, ctx: ctx, top: dir, opts: opts, yield: yield}
			if opts.Recursive || opts.Ordered || opts.After != "" {
				err = l.inOrder(dir)
			} else {
				err = l.children()
			}
		}
		if err != nil && !errors.Is(err, errStop) {
			yield(ufs.Info{}, err)
		}
	}
}

// ReadsWhole says that each part of a directory's list costs as much; see ufs.ReadsWhole.
func (s *Store) ReadsWhole() bool { return true }

// errStop says that the consumer of a listing has seen enough.
var errStop = errors.New("stop")

// listing is one List under way.
type listing struct {
	store *Store
	ctx   context.Context //nolint:containedctx // a listing is one call
	top   string          // the directory that is listed
	opts  ufs.ListOptions
	yield func(ufs.Info, error) bool
}

// children yields what is in one directory.
func (l *listing) children() error {
	for e, err := range l.entries(l.top) {
		if err != nil {
			return l.failed(l.top, err)
		}
		if err := l.emit(e); err != nil {
			return err
		}
	}
	return nil
}

// emit yields an entry, or tells that it is left out.
func (l *listing) emit(e entry) error {
	if err := l.ctx.Err(); err != nil {
		return l.store.fail("list", e.info.Path, err)
	}
	if e.unfit != nil {
		return l.leaveOut(e.info.Path, errs.E(errs.Unsupported, "list", l.store.uri(e.info.Path), e.unfit))
	}
	if !l.yield(e.info, nil) {
		return errStop
	}
	return nil
}

// leaveOut tells of a name that the list cannot show. If nobody listens, a
// failure ends the list.
func (l *listing) leaveOut(path string, err error) error {
	if l.opts.LeftOut == nil {
		if errors.Is(err, errs.Unsupported) {
			return nil
		}
		return err
	}
	if path != l.opts.After || !l.opts.Recursive {
		l.opts.LeftOut(ufs.LeftOut{Path: path, Err: err})
	}
	return nil
}

// failed returns nil if the list can go on although dir could not be listed: it
// went away since its name was, or it alone fails, and that was told.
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
	return l.leaveOut(dir, err)
}

// entry is what a NameNode lists. Its info says no more than the path if it
// cannot be shown.
type entry struct {
	info  ufs.Info
	unfit error // why it cannot be shown; nil: it can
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
	return entry{info: info}, err
}

// list asks for the entries of dir behind the name after, batch at most; fewer
// are the last ones.
func (s *Store) list(ctx context.Context, dir, after string) ([]*hdfs.FileStatus, error) {
	var out []*hdfs.FileStatus
	err := s.nameNode.call(ctx, opList, extras{after: after}, func(c *hdfs.Client) error {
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
	from, some := l.start(dir)
	if !some {
		return nil
	}
	for {
		chunk, more, err := l.sorted(dir, from)
		if err != nil {
			return l.failed(dir, err)
		}
		for _, e := range chunk {
			if e.info.Type == ufs.Dir && l.opts.Recursive {
				err = l.inOrder(e.info.Path)
			} else {
				err = l.emit(e)
			}
			if err != nil {
				return err
			}
		}
		if !more {
			return nil
		}
		from = bound{key: chunk[len(chunk)-1].info.Key()}
		l.opts.Want = 0 // who goes on behind them may want all
	}
}

// sorted returns the first entries of a directory behind from, in order, and
// whether there are more. The order of a NameNode is another.
func (l *listing) sorted(dir string, from bound) (out []entry, more bool, err error) {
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
		if from.skips(e.info.Key()) || more && ufs.CompareKeys(&e.info, &out[most-1].info) > 0 {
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

// bound is where the entries of a directory start: behind key, or with it.
type bound struct {
	key       string
	inclusive bool
}

func (b bound) skips(key string) bool {
	return key < b.key || (key == b.key && !b.inclusive)
}

// start returns where after puts the start in dir: behind a file, or with the
// directory that after is in; false when all of dir is up to after.
func (l *listing) start(dir string) (bound, bool) {
	all := bound{inclusive: true}
	if l.opts.After == "" {
		return all, true
	}
	prefix := ""
	if dir != "" {
		prefix = dir + "/"
	}
	rest, in := strings.CutPrefix(l.opts.After, prefix)
	if !in {
		return all, l.opts.After < prefix
	}
	if name, below, isDir := strings.Cut(rest, "/"); isDir {
		return bound{key: prefix + name + "/", inclusive: l.opts.Recursive || below != ""}, true
	}
	return bound{key: l.opts.After}, true
}
