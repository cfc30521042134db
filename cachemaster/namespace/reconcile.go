package namespace

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/ufs"
)

// A program that has seen a name in a listing expects to read that version, and no file that the
// listing lacks. So each listing of an under-store is compared with the cache as it arrives. A
// lookup that it contradicts is dropped. A cached listing stops answering for that name, and goes
// on for the others: they are what the rest of the new listing is compared with.

// afterAll, behind a key, sorts after the keys that begin with it.
const afterAll = "\xff\xff\xff\xff"

// OnChange has changed told of the paths at which a listing has contradicted the cache, before the
// listing goes on. changed must not wait. OnChange is called before the namespace is used.
func (n *Namespace) OnChange(changed func(paths []string)) { n.changed = changed }

// Saw compares the cache with one entry of a listing that was made elsewhere. Its Type is 0 if the
// file is gone.
func (n *Namespace) Saw(m fsm.Mount, info ufs.Info) {
	n.newReconciler(m, "", ufs.ListOptions{}).see(&info)
}

// reconciled is store.List, compared with the cache.
func (n *Namespace) reconciled(ctx context.Context, store ufs.Store, m fsm.Mount, dir string, opts ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	return func(yield func(ufs.Info, error) bool) {
		r := n.newReconciler(m, dir, opts)
		for info, err := range store.List(ctx, dir, opts) {
			if err == nil {
				r.see(&info)
			} else if errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir) {
				r.end()
			}
			if !yield(info, err) || err != nil {
				return
			}
		}
		if r.ordered && ctx.Err() == nil {
			r.end()
		}
	}
}

// reconcileWhole finds what is gone from a directory that was listed in no order.
func (n *Namespace) reconcileWhole(m fsm.Mount, dir string, e *metaEntry) {
	r := n.newReconciler(m, dir, ufs.ListOptions{Ordered: true})
	for _, i := range e.byKey {
		r.step(func() { r.passTo(&e.children[i]) })
	}
	r.end()
}

// reconciler compares one listing with the cache.
type reconciler struct {
	n     *Namespace
	c     *metaCache
	mount fsm.Mount

	dir                string
	prefix             string // of all keys that the listing can have
	recursive, ordered bool

	after   string   // the key up to which the listing has come
	lastDir string   // it and those above it are known to exist
	wrong   []string // paths that were not told yet
}

func (n *Namespace) newReconciler(m fsm.Mount, dir string, opts ufs.ListOptions) *reconciler {
	r := &reconciler{
		n: n, c: n.cache, mount: m, dir: dir, prefix: dirKey(dir) + opts.Prefix, after: max(dirKey(dir), opts.After),
		recursive: opts.Recursive, ordered: opts.Recursive || opts.Ordered || opts.After != "",
	}
	if name, _, within := strings.Cut(strings.TrimPrefix(r.after, dirKey(dir)), "/"); within && !r.recursive {
		r.after = dirKey(dir) + name + "/" + afterAll
	}
	return r
}

// step runs compare with the cache locked, and tells what it has found.
func (r *reconciler) step(compare func()) {
	r.c.mu.Lock()
	compare()
	r.c.mu.Unlock()
	if len(r.wrong) > 0 {
		r.n.changed(r.wrong)
		r.wrong = nil
	}
}

// see takes the next entry.
func (r *reconciler) see(info *ufs.Info) {
	r.step(func() {
		r.compare(info)
		if r.ordered && !info.Marker {
			r.passTo(info)
		}
		dir, _ := splitPath(info.Path)
		if info.Type == 0 || dir == r.lastDir {
			return
		}
		for above := dir; above != "" && !strings.HasPrefix(dirKey(r.lastDir), dirKey(above)); above, _ = splitPath(above) {
			r.compare(&ufs.Info{Path: above, Type: ufs.Dir})
		}
		r.lastDir = dir
	})
}

// end says that the listing has nothing more.
func (r *reconciler) end() { r.step(func() { r.dropBefore(r.prefix + afterAll) }) }

// contradicts reports whether a listed entry says otherwise than a cached one, which is nil if
// that found nothing. A directory may have the name of a file.
func contradicts(listed, cached *ufs.Info) bool {
	switch {
	case cached == nil:
		return listed.Type != 0
	case listed.Type == ufs.File:
		return cached.Type != ufs.File || cached.Tag != listed.Tag || cached.Size != listed.Size || !cached.MTime.Equal(listed.MTime)
	default:
		return listed.Type == 0 && cached.Type == ufs.File
	}
}

// compare withdraws the answers about one path that differ from info.
func (r *reconciler) compare(info *ufs.Info) {
	if e := r.peek(info.Path, false); e != nil {
		found := &e.info
		if !e.found {
			found = nil
		}
		if contradicts(info, found) {
			r.dropLookup(info.Path)
		}
	}
	dir, _ := splitPath(info.Path)
	if e := r.peek(dir, true); e != nil && info.Path != "" {
		if child := e.child(info.Path); (child != nil || !e.part && !e.leavesOut(info.Path)) && contradicts(info, child) {
			r.withdraw(e, info.Path, child)
		}
	}
}

// passTo withdraws what the cache has between the last entry and this one.
func (r *reconciler) passTo(info *ufs.Info) {
	key := info.Key()
	r.dropBefore(key)
	if info.Type == ufs.Dir {
		key += afterAll
	}
	r.after = max(r.after, key)
}

// dropBefore withdraws the cached names that the listing would have shown before a key.
func (r *reconciler) dropBefore(end string) {
	first := max(r.after, r.prefix)
	for dir, rest := r.dir, strings.TrimPrefix(first, dirKey(r.dir)); ; { // the directories that first is in
		r.dropChildren(dir, first, end)
		name, deeper, ok := strings.Cut(rest, "/")
		if !ok || !r.recursive {
			break
		}
		dir, rest = first[:len(first)-len(rest)+len(name)], deeper
	}
	var lookups []string
	for k := range r.c.order.from(versionOf(r.mount), first) {
		if k.path >= end || !strings.HasPrefix(k.path, r.prefix) {
			break
		}
		switch p, isDir := strings.CutSuffix(k.path, "/"); {
		case slices.ContainsFunc(strings.Split(k.path[len(dirKey(r.dir)):], "/"), unlisted):
		case k.list:
			r.dropChildren(p, first, end)
		case k.path > r.after && !(isDir && r.recursive):
			lookups = append(lookups, p)
		}
	}
	for _, p := range lookups {
		r.dropLookup(p)
	}
}

// dropChildren is dropBefore for the children in the cached listing of one directory.
func (r *reconciler) dropChildren(dir, first, end string) {
	e := r.peek(dir, true)
	if e == nil {
		return
	}
	for _, i := range e.byKey[e.seek(first):] {
		child := &e.children[i]
		key := child.Key()
		if key >= end || !strings.HasPrefix(key, r.prefix) {
			return
		}
		if key > r.after && (child.Type == ufs.File || !r.recursive) { // a recursive list has no empty directories
			r.withdraw(e, child.Path, child)
		}
	}
}

// peek returns a fresh entry, or nil, without counting that as a use.
func (r *reconciler) peek(p string, list bool) *metaEntry {
	if e, ok := r.c.lru.Peek(metaKey{versionOf(r.mount), p, list}); ok && e.freshAt(r.c.now()) {
		return e
	}
	return nil
}

func (r *reconciler) dropLookup(p string) {
	if e := r.peek(p, false); e != nil && !r.c.invalidated.announced(e.origin, p, e.info.Type) {
		r.c.lru.Remove(metaKey{versionOf(r.mount), p, false})
		r.wrong = append(r.wrong, Absolute(string(r.mount.Path), p))
	}
}

// withdraw has a cached listing no longer answer for p, which it has as child, or lacks.
func (r *reconciler) withdraw(e *metaEntry, p string, child *ufs.Info) {
	var is ufs.Type
	if child != nil {
		is = child.Type
	}
	if _, done := e.contradicted[p]; done || r.c.invalidated.announced(e.origin, p, is) {
		return
	}
	if e.contradicted == nil {
		e.contradicted = make(map[string]struct{})
	}
	e.contradicted[p] = struct{}{}
	cost := int64(metaListingCost + len(p))
	e.bytes, r.c.bytes = e.bytes+cost, r.c.bytes+cost // the next put evicts for it
	r.wrong = append(r.wrong, Absolute(string(r.mount.Path), p))
}
