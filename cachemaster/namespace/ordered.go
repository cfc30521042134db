package namespace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// Part says which part of a list in byte order is wanted; see ufs.ListOptions.
type Part struct {
	Prefix string // how the names in the listed directory begin
	After  string // a path of the namespace; that of a directory may end in a slash
	Want   int    // how many entries the caller takes; 0: all
	// Markers asks for the markers of directories too. One may come although it is not behind After.
	Markers bool
	// DirLinks asks a recursive list for the symbolic links to directories too, as links that are not followed.
	DirLinks bool
}

// check refuses what is no part of a list of dir.
func (p Part) check(dir string) error {
	if strings.Contains(p.Prefix, "/") || p.Want < 0 {
		return errs.E(errs.Invalid, "list", dir, errors.New("a prefix has no slash, and a limit is not below 0"))
	}
	if p.After != "" && p.After[0] != '/' {
		return errs.E(errs.Invalid, "list", dir, fmt.Errorf("the list is to begin after %q: want a path of the namespace, such as %q", p.After, Absolute(dir, p.After)))
	}
	return nil
}

// behind returns After below the directory dir, "" if the part begins with the first
// name in there, and none if After is behind all of them.
func (p Part) behind(dir string) (after string, none bool) {
	in := below(dir)
	if p.After <= in {
		return "", false
	}
	after, ok := strings.CutPrefix(p.After, in)
	return after, !ok
}

// Ordered streams what is in the directory p in the order of the keys; see
// ufs.Info.Key. Mount points and what leads to them stand at their places, instead of
// what the under-store has there. leftOut is as in Files.
func (n *Namespace) Ordered(ctx context.Context, p string, part Part, leftOut func(ufs.LeftOut)) iter.Seq2[File, error] {
	return func(yield func(File, error) bool) {
		if err := cmp.Or(CheckPath(p), part.check(p)); err != nil {
			yield(File{}, err)
			return
		}
		after, none := part.behind(p)
		if none {
			return
		}
		st := n.state()
		virtual := childMounts(st, p)
		m, rel, bound := resolve(st, p)
		if !bound && p != "/" && len(virtual) == 0 {
			yield(File{}, errs.E(errs.NotFound, "list", p, errors.New("no under-store is bound here")))
			return
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		opts := ufs.ListOptions{Ordered: true, Prefix: part.Prefix, After: after, Want: part.Want, Markers: part.Markers}
		g := merger{dir: p, yield: yield, cancel: cancel}
		g.describe = func(name string) File { return n.virtual(ctx, st, Absolute(p, name)) }
		for name := range virtual {
			if key := name + "/"; opts.Has("", key) {
				g.mounts = append(g.mounts, key)
			}
		}
		slices.Sort(g.mounts)
		if bound {
			if after != "" {
				opts.After = ufs.Join(rel, after)
			}
			q := listQuery{opts: opts, leftOut: g.leaveOut(except(leftOut, p, virtual))}
			n.providerOf(m).list(ctx, st.Index, Place{m, rel}, q)(g.add(virtual))
		}
		g.rest()
	}
}

// merger puts mount points at their places among what an under-store has in a directory.
type merger struct {
	dir      string
	describe func(mount string) File
	mounts   []string // the keys of those that come yet, in order
	yield    func(File, error) bool
	cancel   context.CancelFunc
	ended    bool
}

// upTo yields the mounts before a key of the directory; false if the caller has enough.
func (g *merger) upTo(key string) bool {
	for !g.ended && len(g.mounts) > 0 && g.mounts[0] < key {
		g.mount()
	}
	return !g.ended
}

// rest yields the mounts that are left.
func (g *merger) rest() {
	for !g.ended && len(g.mounts) > 0 {
		g.mount()
	}
}

func (g *merger) mount() {
	name := strings.TrimSuffix(g.mounts[0], "/")
	g.mounts = g.mounts[1:]
	g.give(g.describe(name), nil)
}

func (g *merger) give(f File, err error) bool {
	if !g.yield(f, err) || err != nil {
		g.ended = true
		g.cancel()
	}
	return !g.ended
}

// add returns what takes the entries of the under-store, but for those that have the
// name of a mount. What it does not have is there all the same if mounts are.
func (g *merger) add(virtual map[string]bool) func(File, error) bool {
	return func(f File, err error) bool {
		switch {
		case g.ended:
			return false
		case err != nil && len(virtual) > 0 && (errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir)):
			return false
		case err != nil:
			return g.give(File{}, errs.Wrap(err, "list", g.dir))
		case f.Info.Marker:
			return g.give(f, nil)
		}
		dir, name := splitPath(f.Info.Path)
		if !g.upTo(strings.TrimPrefix(strings.TrimPrefix(f.Info.Key(), dir), "/")) {
			return false
		}
		return virtual[name] || g.give(f, nil)
	}
}

// leaveOut returns what tells of names that are left out, at their places too.
func (g *merger) leaveOut(leftOut func(ufs.LeftOut)) func(ufs.LeftOut) {
	if leftOut == nil {
		return nil
	}
	return func(o ufs.LeftOut) {
		if g.upTo(strings.TrimPrefix(o.Path, below(g.dir))) {
			leftOut(o)
		}
	}
}

// orderedList lists a directory of an under-store in the order of the keys: from the
// cache, from a listing that may be shared, or else no more than the part that is
// wanted.
type orderedList struct {
	n       *Namespace
	ctx     context.Context //nolint:containedctx // lives as long as the one call that it serves
	index   uint64
	mount   fsm.Mount
	dir     string
	opts    ufs.ListOptions
	leftOut func(ufs.LeftOut)
	yield   func(File, error) bool
	kept    *gatherer // what came from the under-store; nil: it is not kept
}

func (l *orderedList) run() {
	n := l.n
	if l.mount.Freshness != fsm.FreshAlways {
		if e, ok := n.keptListing(l.ctx, l.index, l.mount, l.dir); ok {
			n.hits.Add(1)
			n.renewals.used(l.mount, l.dir, e.expires)
			l.cached(e)
			return
		}
	}
	n.misses.Add(1)
	if l.opts.Want > 0 { // a longer list would not help the lookups that follow
		l.kept = n.newGatherer(l.index, l.mount, l.dir)
		defer l.kept.end()
	}
	whole := l.readsWhole()
	if whole && ufskind.Of(l.mount.URI).OwnOrder {
		if l.opts.After == "" && l.whole() {
			return
		}
		whole = false
	}
	r, err := l.join(whole)
	switch {
	case err != nil:
		l.yield(File{}, err)
	case r == nil || l.follow(r):
		l.part()
	}
}

// severalParts is from how many entries on a first part is taken for that of a caller who
// asks for the next ones too. Others want to know whether there is anything.
const severalParts = 100

// readsWhole reports whether each part of the directory would cost as much as all of it, so
// that the first one keeps the whole.
func (l *orderedList) readsWhole() bool {
	if l.opts.Want < severalParts || l.opts.Prefix != "" || l.mount.Freshness == fsm.FreshAlways {
		return false
	}
	store, release, err := l.n.stores.Use(l.ctx, l.mount)
	if err != nil {
		return false // whoever lists says so
	}
	defer release()
	return ufs.ReadsWhole(store)
}

// whole lists the directory from the cache, once that has it in the order of the under-store.
// It returns false if it is too long to be kept, or cannot be.
func (l *orderedList) whole() bool {
	r, err := l.n.joinListing(l.ctx, l.index, l.mount, l.dir, false, 0)
	if err != nil {
		return false
	}
	defer r.leave()
	if !keeps(l.ctx, r) {
		return false
	}
	e, ok := l.n.cache.listing(versionOf(l.mount), l.dir)
	if ok {
		l.cached(e)
	}
	return ok
}

// keeps follows a listing until it has ended or is not going to be kept.
func keeps(ctx context.Context, r *listingReader) bool {
	for {
		infos, names, err := r.next(ctx)
		if _, _, ok := r.l.whole(err); !ok || len(infos)+len(names) == 0 {
			return ok
		}
	}
}

// join returns the listing of the whole directory to follow; nil if it is cheaper to ask
// for the part alone.
func (l *orderedList) join(whole bool) (*listingReader, error) {
	switch {
	case l.opts.Prefix != "", l.opts.After != "" && !whole:
		return nil, nil //nolint:nilnil // see above
	case l.opts.After != "":
		return l.underWay(), nil
	case !whole:
		return l.n.shareListing(l.ctx, l.index, l.mount, l.dir, l.opts)
	}
	r, err := l.n.joinListing(l.ctx, l.index, l.mount, l.dir, true, 0)
	if err != nil {
		return nil, err
	}
	// It goes on when this caller has enough, for the parts that come next.
	if next, ok := r.l.join(0); ok {
		_, err := l.n.detached.start(l.ctx, 0, func(ctx context.Context) {
			defer next.leave()
			keeps(ctx, next)
		})
		if err != nil {
			next.leave()
		}
	}
	return r, nil
}

// underWay joins the listing that an earlier part began; nil if there is none, or if it is too
// late for that.
func (l *orderedList) underWay() *listingReader {
	l.n.listMu.Lock()
	defer l.n.listMu.Unlock()
	return l.n.joinRunning(l.mount, l.dir, ufs.ListOptions{Ordered: true})
}

// cached lists what the cache has of the whole directory.
func (l *orderedList) cached(e *metaEntry) {
	if !l.tellMarker(e.marker, e.expires) {
		return
	}
	first, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(l.opts.After, l.dir), "/"), "/")
	from, _ := e.search(&ufs.Info{Path: ufs.Join(l.dir, max(first, l.opts.Prefix)), Type: ufs.File})
	var names []ufs.LeftOut
	for _, o := range e.leftOut {
		if l.opts.Has(l.dir, o.Path) {
			names = append(names, o)
		}
	}
	slices.SortStableFunc(names, func(a, b ufs.LeftOut) int { return strings.Compare(a.Path, b.Path) })
	for _, i := range e.byKey[from:] {
		if !strings.HasPrefix(e.children[i].Path, ufs.Join(l.dir, l.opts.Prefix)) {
			break
		}
		if !l.opts.Has(l.dir, e.children[i].Key()) {
			continue
		}
		var ok bool
		if names, ok = l.tell(e.children[i], names, e.expires); !ok {
			return
		}
	}
	l.omit(names)
}

// follow takes the part out of the listing of the whole directory. It returns true if that
// ended before the caller has enough.
func (l *orderedList) follow(r *listingReader) (more bool) {
	defer r.leave()
	if l.kept != nil { // what comes is as old as the listing
		l.kept.origin, l.kept.expires = r.l.origin, r.l.expires
	}
	begin := l.opts
	for {
		infos, names, err := r.next(l.ctx)
		switch {
		case !l.tellMarker(r.l.dirMarker(), r.l.expires):
			return false
		case errors.Is(err, errEnough):
			return true
		case err != nil:
			l.yield(File{}, err)
			return false
		case len(infos)+len(names) == 0:
			if _, _, whole := r.l.whole(nil); whole {
				l.n.renewals.used(l.mount, l.dir, r.l.expires)
			}
			return false
		}
		if begin.After != "" {
			names = slices.DeleteFunc(slices.Clone(names), func(o ufs.LeftOut) bool { return !begin.Has(l.dir, o.Path) })
		}
		for _, info := range infos {
			if !begin.Has(l.dir, info.Key()) {
				continue
			}
			l.kept.add(info)
			l.opts.After = info.Key()
			var ok bool
			if names, ok = l.tell(info, names, r.l.expires); !ok {
				return false
			}
		}
		if !l.omit(names) {
			return false
		}
	}
}

// part asks the under-store for what is wanted, and nobody else shares that.
func (l *orderedList) part() {
	store, release, err := l.n.stores.Use(l.ctx, l.mount)
	if err != nil {
		l.yield(File{}, err)
		return
	}
	defer release()
	expires, _ := l.n.freshness(l.mount)
	for info, err := range l.n.entries(l.ctx, store, l.mount, l.dir, l.opts, nil, l.leftOut) {
		if err != nil {
			l.yield(File{}, &UFSError{Err: err})
			return
		}
		l.kept.add(info)
		if _, ok := l.tell(info, nil, expires); !ok {
			return
		}
	}
}

// tell passes on an entry, and before it those names that were left out and stand there;
// it returns the other names. ok is false if the caller has enough.
func (l *orderedList) tell(info ufs.Info, names []ufs.LeftOut, expires time.Time) (left []ufs.LeftOut, ok bool) {
	key := info.Key()
	at := slices.IndexFunc(names, func(o ufs.LeftOut) bool { return o.Path >= key })
	if at < 0 {
		at = len(names)
	}
	if !l.omit(names[:at]) {
		return nil, false
	}
	f := File{Path: Absolute(string(l.mount.Path), info.Path), Mount: l.mount, Info: info, Valid: l.n.valid(expires)}
	return names[at:], l.yield(f, nil)
}

// tellMarker passes on the directory's marker, once, if it has one and that is wanted. It returns
// false if the caller has enough.
func (l *orderedList) tellMarker(marker *ufs.Info, expires time.Time) bool {
	if marker == nil || !l.opts.Markers || l.opts.Prefix != "" || l.opts.After != "" {
		return true
	}
	l.opts.Markers = false
	_, ok := l.tell(*marker, nil, expires)
	return ok
}

// omit tells of names that were left out. If nobody listens, a failure ends the list,
// and it returns false.
func (l *orderedList) omit(names []ufs.LeftOut) bool {
	if l.leftOut == nil {
		if err := failureIn(names); err != nil {
			l.yield(File{}, err)
			return false
		}
		return true
	}
	for _, o := range names {
		l.leftOut(inNamespace(l.mount, o))
	}
	return true
}
