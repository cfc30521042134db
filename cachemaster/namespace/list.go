package namespace

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"strings"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// Children streams what is in the directory p: first the mount points and
// what leads to them, in byte order, then what the under-store has, in its
// order; a name that is both is the former. leftOut is as in Files, but for the
// order.
func (n *Namespace) Children(ctx context.Context, p string, leftOut func(ufs.LeftOut)) iter.Seq2[File, error] {
	return func(yield func(File, error) bool) {
		if err := CheckPath(p); err != nil {
			yield(File{}, err)
			return
		}
		st := n.state()
		virtual := childMounts(st, p)
		for _, name := range slices.Sorted(maps.Keys(virtual)) {
			if !yield(n.virtual(ctx, st, Absolute(p, name)), nil) {
				return
			}
		}
		m, rel, ok := resolve(st, p)
		if !ok {
			if p != "/" && len(virtual) == 0 {
				yield(File{}, errs.E(errs.NotFound, "list", p, errors.New("no under-store is bound here")))
			}
			return
		}
		for f, err := range n.providerOf(m).list(ctx, st.Index, Place{m, rel}, listQuery{leftOut: except(leftOut, p, virtual)}) {
			if err != nil {
				if len(virtual) > 0 && (errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir)) {
					return // a directory that the mount table alone makes
				}
				yield(File{}, errs.Wrap(err, "list", p))
				return
			}
			_, name := splitPath(f.Info.Path)
			if virtual[name] {
				continue
			}
			if !yield(f, nil) {
				return
			}
		}
	}
}

// childMounts returns the names in the directory p that are mount points or lead to
// some.
func childMounts(st *fsm.State, p string) map[string]bool {
	names := make(map[string]bool)
	for i := range st.Mounts {
		if mp := string(st.Mounts[i].Path); nspath.StrictlyWithin(mp, p) {
			names[child(mp, p)] = true
		}
	}
	return names
}

// except returns leftOut, which may be nil, for all but the given names in the
// directory p, since something else is in their place.
func except(leftOut func(ufs.LeftOut), p string, names map[string]bool) func(ufs.LeftOut) {
	if leftOut == nil || len(names) == 0 {
		return leftOut
	}
	return func(o ufs.LeftOut) {
		if _, name := splitPath(o.Path); !names[name] || o.Path != Absolute(p, name) {
			leftOut(o)
		}
	}
}

// listUFS streams a directory of an under-store, from the cache or from a
// listing that may be shared. leftOut is as in Files.
func (n *Namespace) listUFS(ctx context.Context, index uint64, m fsm.Mount, rel string, leftOut func(ufs.LeftOut)) iter.Seq2[File, error] {
	return func(yield func(File, error) bool) {
		emit := func(infos []ufs.Info, names []ufs.LeftOut, l *listing) bool {
			if leftOut == nil {
				if err := failureIn(names); err != nil {
					yield(File{}, err)
					return false
				}
				names = nil
			}
			for _, o := range names {
				leftOut(inNamespace(m, o))
			}
			valid, complete := n.valid(l.expires), n.complete(l.expires, l.absence)
			for i := range infos {
				if !yield(File{Path: Absolute(string(m.Path), infos[i].Path), Mount: m, Info: infos[i], Valid: valid, Complete: complete}, nil) {
					return false
				}
			}
			return true
		}
		if m.Freshness != fsm.FreshAlways {
			if e, ok := n.keptListing(ctx, index, m, rel); ok {
				n.hits.Add(1)
				n.renewals.used(m, rel, e.expires)
				n.walked(ctx, m, rel, served{origin: e.origin, expires: e.expires, names: len(e.children) + len(e.leftOut)})
				emit(e.children, e.leftOut, &listing{expires: e.expires, absence: e.relist})
				return
			}
		}
		n.misses.Add(1)
		r, err := n.listUncached(ctx, index, m, rel, 0, true)
		if err != nil {
			yield(File{}, err)
			return
		}
		defer r.leave()
		for {
			infos, names, err := r.next(ctx)
			if err != nil {
				yield(File{}, err)
				return
			}
			if len(infos)+len(names) == 0 {
				if all, left, whole := r.l.whole(nil); whole {
					n.renewals.used(m, rel, r.l.expires)
					n.walked(ctx, m, rel, served{origin: r.l.origin, expires: r.l.expires, names: len(all) + len(left), waited: true})
				}
				return
			}
			if !emit(infos, names, r.l) {
				return
			}
		}
	}
}

// joinable reports whether a listing of rel began no more than a ttl ago, and after the
// last invalidation about it.
func (n *Namespace) joinable(l *listing, rel string) bool {
	return n.valid(l.expires) > 0 && !n.cache.invalidated.within(l.origin, rel)
}

// joinListing follows the listing of a directory that is under way and
// joinable, or starts one. It is in the order of the keys if ordered. The caller
// wants most items, or all for 0.
func (n *Namespace) joinListing(ctx context.Context, index uint64, m fsm.Mount, rel string, ordered bool, most int) (*listingReader, error) {
	return n.shareListing(ctx, index, m, rel, ufs.ListOptions{Ordered: ordered, Want: most})
}

// shareListing is joinListing with all options.
func (n *Namespace) shareListing(ctx context.Context, index uint64, m fsm.Mount, rel string, opts ufs.ListOptions) (*listingReader, error) {
	n.listMu.Lock()
	defer n.listMu.Unlock()
	if r := n.joinRunning(m, rel, opts); r != nil {
		return r, nil
	}
	return n.startListing(ctx, index, m, rel, opts, true)
}

// listUncached is joinListing for a caller that has just had a cache miss. A listing that has
// ended since is not made again: it enters the cache before it leaves n.lists.
func (n *Namespace) listUncached(ctx context.Context, index uint64, m fsm.Mount, rel string, most int, inUse bool) (*listingReader, error) {
	opts := ufs.ListOptions{Want: most}
	n.listMu.Lock()
	defer n.listMu.Unlock()
	if r := n.joinRunning(m, rel, opts); r != nil {
		return r, nil
	}
	if e, ok := n.cache.listing(versionOf(m), rel); ok && m.Freshness != fsm.FreshAlways && !e.due(n.now()) {
		return replay(e), nil
	}
	return n.startListing(ctx, index, m, rel, opts, inUse)
}

func listKeyOf(m fsm.Mount, rel string, ordered bool) listKey {
	return listKey{keyOf(m, rel), ordered}
}

// joinRunning joins the listing that is under way; nil if there is none, or if it is too late for
// that. listMu is held.
func (n *Namespace) joinRunning(m fsm.Mount, rel string, opts ufs.ListOptions) *listingReader {
	l := n.lists[listKeyOf(m, rel, opts.Ordered)]
	if l == nil || m.Freshness == fsm.FreshAlways || !n.joinable(l, rel) {
		return nil
	}
	r, _ := l.joinWith(opts)
	return r
}

// startListing starts a listing, which is renewed only if inUse. listMu is held.
func (n *Namespace) startListing(ctx context.Context, index uint64, m fsm.Mount, rel string, opts ufs.ListOptions, inUse bool) (*listingReader, error) {
	key := listKeyOf(m, rel, opts.Ordered)
	expires, keep := n.freshness(m)
	// A client whose list was cut counts on the order that it has had, and HDFS has
	// its own.
	keep = keep && !(opts.Ordered && ufskind.Of(m.URI).OwnOrder)
	l := newListing(n.cfg.MaxListingEntries, n.origin(m, index), expires, n.absence(expires))
	r, _ := l.joinWith(opts)
	cancel, err := n.detached.start(ctx, 0, func(ctx context.Context) {
		err := n.collect(ctx, l, m, rel, opts)
		// Kept before its callers learn of the end, who may ask the cache. One that took
		// longer than its time must not take the place of a later one.
		if all, leftOut, ok := l.whole(err); ok && keep && n.valid(expires) > 0 && n.unchanged(m, index) {
			e := newWholeEntry(l.origin, rel, all, leftOut, expires, l.absence)
			if e.marker = l.dirMarker(); !opts.Ordered {
				n.reconcileWhole(m, rel, e)
			}
			n.cache.putListing(versionOf(m), rel, e)
			if inUse {
				n.renewals.listed(m, rel, len(all)+len(leftOut), expires)
			}
		}
		l.end(err)
		n.listMu.Lock()
		defer n.listMu.Unlock()
		if n.lists[key] == l {
			delete(n.lists, key)
		}
	})
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	l.cancel = cancel
	l.mu.Unlock()
	if m.Freshness != fsm.FreshAlways {
		n.lists[key] = l
	}
	return r, nil
}

// collect passes over a directory of an under-store.
func (n *Namespace) collect(ctx context.Context, l *listing, m fsm.Mount, rel string, opts ufs.ListOptions) error {
	store, release, err := n.stores.Use(ctx, m)
	if err != nil {
		return err
	}
	defer release()
	began := n.now()
	opts.LeftOut = func(o ufs.LeftOut) {
		n.omissions.add(m, o)
		l.leaveOut(ctx, o)
	}
	opts.Markers = true // for whoever is answered from the cache later
	for info, err := range n.reconciled(ctx, store, m, rel, opts) {
		if err != nil {
			return &UFSError{Err: err}
		}
		if err := l.add(ctx, info); err != nil {
			return err
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	n.omissions.passed(m, rel, false, began)
	return nil
}

// entries passes over a list of an under-store, and remembers what that leaves out, but
// for what lies at or below hidden: something else is in its place. Whoever is not told
// of what is left out gets the first failure as the error that ends the list.
func (n *Namespace) entries(ctx context.Context, store ufs.Store, m fsm.Mount, dir string, opts ufs.ListOptions, hidden []string, leftOut func(ufs.LeftOut)) iter.Seq2[ufs.Info, error] {
	return func(yield func(ufs.Info, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var failure error
		opts.LeftOut = func(o ufs.LeftOut) {
			at := inNamespace(m, o)
			if slices.ContainsFunc(hidden, func(mp string) bool { return nspath.Within(at.Path, mp) }) {
				return
			}
			n.omissions.add(m, o)
			switch {
			case leftOut != nil:
				leftOut(at)
			case failure == nil && !errors.Is(o.Err, errs.Unsupported):
				failure = o.Err
				cancel()
			}
		}
		for info, err := range n.reconciled(ctx, store, m, dir, opts) {
			if failure != nil {
				break // err only says that the list was canceled
			}
			if !yield(info, err) {
				return
			}
		}
		if failure != nil {
			yield(ufs.Info{}, failure)
		}
	}
}

// Files streams the files below the directory p that are in a part of its list, in byte
// order of the whole path, those of under-store mounts below p at their places among the
// others. leftOut is told of what cannot be listed,
// by its path in the namespace; see ufs.ListOptions. A mount below p that fails
// is such a thing too, with an error that is not errs.Unsupported. leftOut may be
// nil: then the first failure ends the list.
func (n *Namespace) Files(ctx context.Context, p string, part Part, leftOut func(ufs.LeftOut)) iter.Seq2[File, error] {
	return func(yield func(File, error) bool) {
		if err := cmp.Or(CheckPath(p), part.check(p)); err != nil {
			yield(File{}, err)
			return
		}
		st := n.state()
		if _, _, ok := resolve(st, p); !ok && p != "/" && !holdsMounts(st, p) {
			yield(File{}, errs.E(errs.NotFound, "list", p, errors.New("no under-store is bound here")))
			return
		}
		w := walk{n: n, ctx: ctx, st: st, root: p, part: part, leftOut: leftOut, yield: yield}
		w.dir(p)
	}
}

// FilesAt streams every file at and below p behind after, in byte order; a p
// that is a file yields itself. fresh bypasses the cache for p; leftOut is as in Files.
func (n *Namespace) FilesAt(ctx context.Context, p, after string, fresh bool, leftOut func(ufs.LeftOut)) iter.Seq2[File, error] {
	return func(yield func(File, error) bool) {
		f, err := n.Stat(ctx, p, fresh)
		if err != nil {
			yield(File{}, err)
			return
		}
		if f.Info.Type == ufs.File {
			if strings.Compare(p, after) > 0 {
				yield(f, nil)
			}
			return
		}
		n.Files(ctx, p, Part{After: after}, leftOut)(yield)
	}
}

// walk is one recursive listing.
type walk struct {
	n       *Namespace
	ctx     context.Context //nolint:containedctx // lives as long as the one call that it serves
	st      *fsm.State
	root    string
	part    Part
	leftOut func(ufs.LeftOut)
	yield   func(File, error) bool
}

// dir yields what is below p; false ends the listing.
func (w *walk) dir(p string) bool {
	if _, none := w.part.behind(p); none || p != w.root && !strings.HasPrefix(p, below(w.root)+w.part.Prefix) {
		return true
	}
	nested := outermost(w.st, p)
	m, rel, ok := resolve(w.st, p)
	if ok {
		next, ok := w.mount(p, m, rel, nested)
		if !ok {
			return false
		}
		nested = next
	}
	for _, mp := range nested {
		if !w.dir(mp) {
			return false
		}
	}
	return true
}

// mount yields what the mount m has below p, with the nested mounts that sort before its last
// file; it returns those that are left.
func (w *walk) mount(p string, m fsm.Mount, rel string, nested []string) (left []string, ok bool) {
	q := listQuery{opts: ufs.ListOptions{Recursive: true, Want: w.part.Want, Markers: w.part.Markers}, dirLinks: w.part.DirLinks, nested: nested, leftOut: w.leftOut}
	if p == w.root {
		q.opts.Prefix = w.part.Prefix
	}
	if after, _ := w.part.behind(p); after != "" {
		q.opts.After = ufs.Join(rel, after)
	}
	for f, err := range w.n.providerOf(m).list(w.ctx, w.st.Index, Place{m, rel}, q) {
		if err != nil {
			return nested, w.failed(p, m, err, nested)
		}
		for len(nested) > 0 && below(nested[0]) < f.Key() {
			if !w.dir(nested[0]) {
				return nil, false
			}
			nested = nested[1:]
		}
		if !shadowed(f.Path, q.nested) && !w.yield(f, nil) {
			return nil, false
		}
	}
	return nested, true
}

// failed handles an under-store that cannot be listed at p, or not to its end. That does not
// end the list of the others. Only a transient failure at the root of the list does: the caller
// then resumes the list after its last file.
func (w *walk) failed(p string, m fsm.Mount, err error, nested []string) (more bool) {
	if w.leftOut == nil || w.ctx.Err() != nil || p == w.root && (len(nested) == 0 || Passing(err)) {
		w.yield(File{}, errs.Wrap(&UFSError{Err: err}, "list", p))
		return false
	}
	if errors.Is(err, errs.Unsupported) { // by the server: of a name it would say something else
		err = errs.E(errs.Unknown, "", "", errors.New(err.Error()))
	}
	o := ufs.LeftOut{Path: relative(p, string(m.Path)), Err: err}
	w.leftOut(w.n.Omit(m, o))
	return true
}
