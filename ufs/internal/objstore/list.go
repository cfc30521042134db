package objstore

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

// List streams what is in dir, with at most two pages of the server's listing
// in memory: the next one is fetched while the consumer is at one. Both kinds
// of list are in byte order, directories as if their names ended in a slash.
func (s *Store) List(ctx context.Context, dir string, opts ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	return backend.List(func(emit func(ufs.Info) error) error {
		l := &listing{store: s, dir: dir, opts: opts, emit: emit}
		return l.run(ctx)
	})
}

// errOrder says that the first page of a listing came from a server that has to be asked
// in another way.
var errOrder = errors.New("begin again")

// errNoPath says why a key is in no list.
var errNoPath = errors.New(`a key with an empty component, ".", ".." or a NUL is no path`)

// errFile says why a directory is in no list of the one above it.
var errFile = errors.New("a file has this name; what is below it is read by its full path, or through a mount of this prefix by itself")

// listing is one List under way.
type listing struct {
	store *Store
	dir   string
	opts  ufs.ListOptions
	emit  func(ufs.Info) error

	order    Order
	seen     bool   // there was any key below dir
	refused  bool   // a list without a delimiter
	withMark bool   // see skipsMark
	given    int    // entries that were yielded
	last     string // the last key, to see that the order holds
	// files are the keys of files seen that the last key begins with, the
	// shortest first: a directory that comes next may have the name of one.
	files []string
}

func (l *listing) run(ctx context.Context) error {
	if err := l.store.checkPath("list", l.dir); err != nil {
		return err
	}
	l.order = Order(l.store.order.Load())
	err := l.walk(ctx, l.dir)
	if errors.Is(err, errOrder) {
		err = l.walk(ctx, l.dir)
	}
	if err != nil {
		return err
	}
	// The marker tells that an empty directory exists.
	if !l.seen && l.skipsMark() {
		l.withMark = true
		if err := l.walk(ctx, l.dir); err != nil {
			return err
		}
	}
	return l.checkExists(ctx)
}

// walk lists a directory. Where credentials may list with a delimiter only,
// or some prefixes and not others, a recursive list goes from directory to
// directory, and leaves out those that are refused.
func (l *listing) walk(ctx context.Context, dir string) error {
	if !l.opts.Recursive {
		_, err := l.keys(ctx, dir, true)
		return err
	}
	if l.opts.Flat && dir != l.dir && (l.refused || l.byDirectory()) {
		return l.broken(errs.Unsupported, "the server lists only one directory at a time")
	}
	var begun bool
	var err error
	flat := !l.byDirectory() && l.resumesFlat(ctx, dir)
	if flat {
		begun, err = l.keys(ctx, dir, false)
	}
	if !flat || !begun && errors.Is(err, errs.Permission) {
		l.refused = l.refused || flat
		begun, err = l.keys(ctx, dir, true)
	}
	if !begun && errors.Is(err, errs.Permission) && dir != l.dir {
		return l.leaveOut(dir, err)
	}
	return err
}

// byDirectory reports whether a recursive list has to go from directory to directory.
func (l *listing) byDirectory() bool {
	return l.order == TreeOrder || l.order == FolderOrder && l.opts.Markers
}

// keys passes over the keys below a directory, those behind a delimiter as
// common prefixes. begun is false if the server refused already the first page.
func (l *listing) keys(ctx context.Context, dir string, delimited bool) (begun bool, err error) {
	s := l.store
	prefix, most := s.cfg.DirKey(dir), s.cfg.PageSize
	if dir == l.dir {
		prefix += l.opts.Prefix
	}
	if l.opts.Want > 0 { // the one behind them says whether an empty object marks a directory
		most = int32(min(int64(most), int64(max(l.opts.Want-l.given, 0))+1))
	}
	pages := &pages{store: s, more: true, query: Query{Prefix: prefix, Delimited: delimited, After: l.start(dir, delimited), Most: most}}
	if l.order == TreeOrder {
		if pages.tree, err = s.inTreeOrder(ctx, &pages.query, s.cfg.DirKey(dir), s.cfg.Key(l.opts.After)); err != nil {
			return false, s.cfg.Fail("list", dir, err)
		}
	}
	defer pages.begin(ctx)()
	if pages.folders.delimited = delimited; s.cfg.Folders && l.order != TreeOrder && (delimited || l.opts.Markers) {
		pages.prefetch()
		if pages.folders.held, err = s.foldersBefore(ctx, pages.query); err != nil {
			return false, s.cfg.Fail("list", dir, err)
		}
	}
	for {
		p, err := pages.next()
		if err != nil {
			return begun, s.cfg.Fail("list", dir, err)
		}
		if p == nil {
			return true, nil
		}
		if !l.seen && l.learnOrder(p) {
			return true, errOrder
		}
		begun = true
		if err := l.page(ctx, pages, p); err != nil {
			return true, err
		}
	}
}

// LastChar sorts behind all that names begin with.
const LastChar = "\U0010FFFF"

// start returns behind which key the server is to begin with a directory; "": with its
// first one. Servers differ on a start at or within a common prefix, so it is put before
// or behind all of that.
func (l *listing) start(dir string, delimited bool) string {
	begin, after := l.store.cfg.DirKey(dir), l.store.cfg.Key(l.opts.After)
	rest, within := strings.CutPrefix(after, begin)
	name, deeper, isDir := strings.Cut(rest, "/")
	switch {
	case dir == l.dir && l.skipsMark():
		return begin
	case l.opts.After == "" || after < begin:
		return ""
	case !delimited || !within || !isDir:
		return after
	case deeper == "" && !l.opts.Recursive:
		return after + LastChar
	default:
		return begin + name + "." + LastChar // "." comes before "/"
	}
}

// skipsMark reports whether the list begins behind the mark of the directory itself,
// which would take a place on a page that is to bring just as many entries.
func (l *listing) skipsMark() bool {
	o := &l.opts
	return o.Want > 0 && !o.Markers && (o.Ordered || o.Recursive) && o.After == "" && o.Prefix == "" && !l.withMark && l.order != TreeOrder && l.store.cfg.DirKey(l.dir) != ""
}

// checkExists tells an empty directory from none and from a file.
func (l *listing) checkExists(ctx context.Context) error {
	s := l.store
	if l.seen || l.dir == "" {
		return nil
	}
	if l.opts.After != "" || l.opts.Prefix != "" { // there may be keys that were not asked for
		if ok, err := s.dirExists(ctx, "list", l.dir); ok || err != nil {
			return err
		}
	}
	info, err := s.statObject(ctx, l.dir)
	if errors.Is(err, errs.Permission) || errors.Is(err, errs.IsDir) {
		info, err = s.Stat(ctx, l.dir)
	}
	switch {
	case err != nil:
		return errs.Wrap(err, "list", s.cfg.Name(l.dir))
	case info.Type == ufs.Dir: // there are keys since then
		return nil
	default:
		return errs.E(errs.NotDir, "list", s.cfg.Name(l.dir), nil)
	}
}

// page passes over a page's objects and common prefixes, merged in byte order.
func (l *listing) page(ctx context.Context, pages *pages, p *Page) error {
	if l.inOrder() && !p.sorted(strings.Compare) { // a consumer that takes a part of the page would not find out
		return l.unordered()
	}
	for n := 0; len(p.Objects) > 0 || len(p.Prefixes) > 0; n++ {
		// A consumer that came back for a second entry goes on, to as many as it wants.
		if n == 1 && (l.opts.Want == 0 || l.given+len(p.Objects)+len(p.Prefixes) < l.opts.Want) {
			pages.prefetch()
		}
		var err error
		if len(p.Prefixes) == 0 || (len(p.Objects) > 0 && p.Objects[0].Key < p.Prefixes[0]) {
			o := &p.Objects[0]
			p.Objects = p.Objects[1:]
			err = l.object(ctx, pages, p, o)
		} else {
			key := p.Prefixes[0]
			p.Prefixes = p.Prefixes[1:]
			err = l.prefix(ctx, key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// place returns the path of a key, and that part of it which is below dir.
func (l *listing) place(key string) (path, rest string, err error) {
	s := l.store
	rest, ok := strings.CutPrefix(key, s.cfg.DirKey(l.dir))
	if !ok {
		return "", "", l.broken(errs.Unavailable, "the server lists the key %q, which is not below it", key)
	}
	l.seen = true
	if l.inOrder() && key <= l.last && l.last != "" {
		return "", "", l.unordered()
	}
	if !l.opts.Recursive && strings.Contains(strings.TrimSuffix(rest, "/"), "/") {
		return "", "", l.broken(errs.Unsupported, "the server ignores the delimiter of a listing")
	}
	return key[len(s.cfg.Prefix):], rest, nil
}

// inOrder reports whether the consumer relies on the order.
func (l *listing) inOrder() bool { return l.opts.Recursive || l.opts.Ordered || l.opts.After != "" }

func (l *listing) unordered() error { return errs.Wrap(Unordered(), "list", l.store.cfg.Name(l.dir)) }

func (l *listing) broken(kind errs.Kind, format string, args ...any) error {
	return errs.E(kind, "list", l.store.cfg.Name(l.dir), fmt.Errorf(format, args...))
}

// object yields one object, if it is a file and can be a path. p is what
// follows.
func (l *listing) object(ctx context.Context, pages *pages, p *Page, o *Object) error {
	path, rest, err := l.place(o.Key)
	if err != nil {
		return err
	}
	l.last = o.Key
	if l.opts.After != "" && path <= l.opts.After || ufs.IsTemp(path) {
		return nil
	}
	dir, marksDir := strings.CutSuffix(rest, "/")
	marksDir = rest == "" || (marksDir && dir != "" && ufs.ValidPath(dir))
	switch {
	case marksDir && o.Size <= 0:
		return l.marker(path, rest == "", o)
	case marksDir:
		return l.leaveOut(path, errs.E(errs.Unsupported, "", "", fmt.Errorf("a key that ends in a slash marks a directory, and its %d bytes are no file", o.Size)))
	case !ufs.ValidPath(rest):
		return l.leaveOut(path, errs.E(errs.Unsupported, "", "", errNoPath))
	case o.Size < 0:
		return l.broken(errs.Unavailable, "the server does not say how long %q is", o.Key)
	case o.Size == 0:
		if isMark, err := l.isMark(ctx, pages, p, o.Key); isMark || err != nil {
			return err
		}
	}
	if !l.opts.Recursive {
		l.files = append(l.files, o.Key)
	}
	return l.show(o.Info(path, p.Now))
}

// marker yields the marker of a directory, if it is wanted. own says that this is the listed one.
func (l *listing) marker(path string, own bool, o *Object) error {
	if !l.opts.Markers || !own && !l.opts.Recursive {
		return nil
	}
	return l.show(ufs.Info{Path: strings.TrimSuffix(path, "/"), Type: ufs.Dir, Marker: true, MTime: o.Modified.Truncate(time.Second)})
}

// isMark reports whether an empty object marks a directory: keys follow that
// are below it, or its name says so. p is what follows.
func (l *listing) isMark(ctx context.Context, pages *pages, p *Page, key string) (bool, error) {
	if strings.HasSuffix(key, FolderMark) { // as statObject has it
		return true, nil
	}
	found, known := p.Holds(key + "/")
	if !known {
		next, err := pages.peek()
		if err != nil {
			return false, l.store.cfg.Fail("list", l.dir, err)
		}
		found, known = next.Holds(key + "/")
	}
	if known {
		return found, nil
	}
	found, err := l.store.dirExists(ctx, "list", key[len(l.store.cfg.Prefix):])
	if errors.Is(err, errs.Permission) { // as statEmpty has it
		return false, nil
	}
	return found, err
}

// prefix yields or enters the directory of a common prefix, if it can be a
// path.
func (l *listing) prefix(ctx context.Context, key string) error {
	path, rest, err := l.place(key)
	if err != nil {
		return err
	}
	if after := l.opts.After; path <= after && (!strings.HasPrefix(after, path) || path == after && !l.opts.Recursive) {
		return nil // all that is below it sorts before
	}
	dir := strings.TrimSuffix(path, "/")
	isFile := l.isFile(key)
	if !l.opts.Recursive {
		l.last = key
		if !isFile && l.opts.After != "" && strings.HasPrefix(l.opts.After, dir) {
			if isFile, err = l.wasFile(ctx, dir); err != nil {
				return err
			}
		}
	}
	switch {
	case isFile:
		return l.leaveOut(path, errs.E(errs.Unsupported, "", "", errFile))
	case rest == "/" || !ufs.ValidPath(dir):
		return l.leaveOut(path, errs.E(errs.Unsupported, "", "", errNoPath))
	case l.opts.Recursive:
		return l.walk(ctx, dir)
	default:
		return l.show(ufs.Info{Path: dir, Type: ufs.Dir})
	}
}

// isFile reports whether the name of a common prefix was a file before. In byte
// order, all that stands between the two begins with that name.
func (l *listing) isFile(prefix string) bool {
	for n := len(l.files); n > 0 && !strings.HasPrefix(prefix, l.files[n-1]); n-- {
		l.files = l.files[:n-1]
	}
	return slices.Contains(l.files, strings.TrimSuffix(prefix, "/"))
}

// wasFile reports whether a directory has the name of a file that stands before the
// start of the list.
func (l *listing) wasFile(ctx context.Context, dir string) (bool, error) {
	if !ufs.ValidPath(dir) {
		return false, nil
	}
	info, err := l.store.statObject(ctx, dir)
	switch {
	case IsNoFile(err), errors.Is(err, errs.Permission):
		return false, nil
	case err != nil:
		return false, err
	default:
		return info.Size > 0, nil // an empty one marks the directory
	}
}

func (l *listing) show(info ufs.Info) error {
	l.given++
	return l.emit(info)
}

// leaveOut tells of a path that the list cannot show.
func (l *listing) leaveOut(path string, err error) error {
	switch {
	case l.opts.LeftOut != nil:
		l.opts.LeftOut(ufs.LeftOut{Path: path, Err: err})
	case !errors.Is(err, errs.Unsupported):
		return err
	}
	return nil
}
