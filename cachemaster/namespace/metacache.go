package namespace

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/ufs"
)

// What an entry of the metadata cache costs beside its texts, in bytes: the
// structs, the map and list nodes, rounded up.
const (
	metaEntryCost   = 256
	metaListingCost = 112 // for each child of a listing
	metaAttrCost    = 176
)

func attrCost(i *ufs.Info) int {
	if i.Attr == nil {
		return len(i.Link)
	}
	return metaAttrCost + len(i.Attr.Link) + len(i.Attr.Via) + len(i.Attr.ACL) + len(i.Attr.DefaultACL)
}

// mountVersion names an under-store mount as it was since its last change, so
// that an answer which was asked for before cannot be taken for one of after it.
type mountVersion uint64

// versionOf returns the version that m is of: no two changes have one log index.
func versionOf(m fsm.Mount) mountVersion { return mountVersion(m.Changed) }

// metaKey names what is cached: a lookup of a path, or the listing of it.
type metaKey struct {
	mount mountVersion
	path  string // below the under-store mount
	list  bool
}

// metaEntry is the answer to one stat or one listing. It is immutable, except for contradicted.
type metaEntry struct {
	origin  origin
	expires time.Time // the zero time never comes
	bytes   int64

	found bool     // of a stat
	info  ufs.Info // of a stat that found something
	ahead bool     // of a stat that a key range has brought, until somebody asks for it

	children []ufs.Info // of a listing
	leftOut  []ufs.LeftOut
	hidden   map[string]struct{} // the paths of leftOut
	byKey    []int32             // the indexes of children in the order of their keys
	part     bool                // of a listing that may lack children
	absence  time.Time           // until when a listing tells what is not there
	relist   time.Time           // when a listing that never expires is asked for again
	walked   bool                // of a part that lacks nothing but directories without files
	marker   *ufs.Info           // of the listed directory, if it has one
	// contradicted are the paths of which a later listing has said otherwise (reconcile.go). It
	// is guarded by metaCache.mu.
	contradicted map[string]struct{}
}

// whole reports whether a listing has all children, as far as is known. The lock is held.
func (e *metaEntry) whole() bool { return !e.part && len(e.contradicted) == 0 }

func (e *metaEntry) freshAt(now time.Time) bool { return e.expires.IsZero() || now.Before(e.expires) }

// metaCache is the leader's bounded cache of under-store metadata. Answers that are no longer
// fresh are not given; the least recently used is evicted. It is safe for concurrent use.
type metaCache struct {
	bound       int64
	now         func() time.Time
	invalidated invalidated

	mu    sync.Mutex
	lru   *simplelru.LRU[metaKey, *metaEntry]
	order *keyOrder
	bytes int64
}

// maxMetaEntries bounds the number of entries; the bound in bytes is reached
// long before it.
const maxMetaEntries = 1 << 30

func newMetaCache(bound int64, now func() time.Time) *metaCache {
	c := &metaCache{bound: bound, now: now}
	c.purge()
	return c
}

// purge forgets everything.
func (c *metaCache) purge() {
	c.mu.Lock()
	defer c.mu.Unlock()
	// NewLRU fails for a size below one only.
	c.lru, _ = simplelru.NewLRU(maxMetaEntries, func(k metaKey, e *metaEntry) {
		c.bytes -= e.bytes
		c.order.remove(k, e)
	})
	c.order, c.bytes = newKeyOrder(), 0
}

// listing returns a fresh and whole listing of a directory.
func (c *metaCache) listing(mount mountVersion, dir string) (*metaEntry, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.fresh(metaKey{mount: mount, path: dir, list: true})
	return e, ok && e.whole() && !c.invalidated.within(e.origin, dir)
}

// holds reports whether a fresh and whole listing of a directory is there, which is no
// use of it.
func (c *metaCache) holds(mount mountVersion, dir string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.lru.Peek(metaKey{mount: mount, path: dir, list: true})
	return ok && e.whole() && e.freshAt(c.now())
}

// fresh returns an entry whose time has not ended. Others stay until their space is needed, for
// a sync to compare with.
func (c *metaCache) fresh(k metaKey) (*metaEntry, bool) {
	if e, ok := c.lru.Peek(k); !ok || !e.freshAt(c.now()) {
		return nil, false
	}
	return c.lru.Get(k)
}

// all returns what is cached, fresh or not.
func (c *metaCache) all() ([]metaKey, []*metaEntry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lru.Keys(), c.lru.Values()
}

// above returns the fresh listing of the parent of p, unless an invalidation or a later
// listing has overtaken what it says of p, and p in it if it is there. The lock is held.
func (c *metaCache) above(mount mountVersion, p string) (e *metaEntry, child *ufs.Info, ok bool) {
	dir, _ := splitPath(p)
	if e, ok = c.fresh(metaKey{mount: mount, path: dir, list: true}); !ok || p == "" {
		return nil, nil, false
	}
	var is ufs.Type
	if child = e.child(p); child != nil {
		is = child.Type
	}
	if _, wrong := e.contradicted[p]; wrong || c.invalidated.outdates(e.origin, p, is) {
		return nil, nil, false
	}
	return e, child, true
}

// listsChild reports whether the listing of the parent of p has p.
func (c *metaCache) listsChild(mount mountVersion, p string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, child, _ := c.above(mount, p)
	return child != nil
}

// stat answers a lookup of a path from what is known of it, or from the
// listings of it or of its parent.
func (c *metaCache) stat(mount mountVersion, p string) (answer statAnswer, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.answer(mount, p)
}

// answer is stat. The lock is held.
func (c *metaCache) answer(mount mountVersion, p string) (statAnswer, bool) {
	above, child, known := c.above(mount, p)
	if e, ok := c.fresh(metaKey{mount: mount, path: p}); ok && !c.invalidated.outdates(e.origin, p, e.info.Type) && !(known && above.outdates(e, p)) {
		if !e.found {
			return statAnswer{expires: e.expires, err: notThere(p)}, true
		}
		return statAnswer{info: e.info, expires: e.expires, origin: e.origin, ofPart: e.ahead}, true
	}
	if child != nil {
		return statAnswer{info: *child, expires: above.expires, origin: above.origin, ofPart: above.part, ofListing: !above.part}, true
	}
	// Of a part nobody knows whether its directory is a file too.
	if e, ok := c.fresh(metaKey{mount: mount, path: p, list: true}); ok && e.whole() && !c.invalidated.outdates(e.origin, p, ufs.Dir) {
		return statAnswer{info: ufs.Info{Path: p, Type: ufs.Dir}, expires: e.expires}, true
	}
	if known && !above.part && c.now().Before(above.absence) && !above.leavesOut(p) {
		return statAnswer{expires: above.absence, err: notThere(p), inferred: true}, true
	}
	return statAnswer{}, false
}

// outdates reports whether a listing says anything of p that was asked for after the
// answer to a lookup of it.
func (e *metaEntry) outdates(lookup *metaEntry, p string) bool {
	if e.part || e.leavesOut(p) {
		return false
	}
	if lookup.found {
		return e.expires.After(lookup.expires) || e.expires.IsZero() && e.origin.at.After(lookup.origin.at)
	}
	return e.absence.After(lookup.expires)
}

// leavesOut reports whether a path is among those that a listing could not show, or that
// none shows: only a lookup in the under-store finds it.
func (e *metaEntry) leavesOut(p string) bool {
	_, hidden := e.hidden[p]
	return hidden || unlisted(p)
}

func notThere(p string) error { return errs.E(errs.NotFound, "stat", p, nil) }

func (c *metaCache) putStat(mount mountVersion, o origin, p string, info ufs.Info, found bool, expires time.Time) {
	c.put(metaKey{mount: mount, path: p}, newStatEntry(o, p, info, found, expires))
}

// keepGiven makes an ordinary lookup of an answer that is ofPart, and reports whether it was. The next
// part would replace it, and later listings are compared with what clients were told.
func (c *metaCache) keepGiven(mount mountVersion, p string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	a, _ := c.answer(mount, p)
	if a.ofPart {
		c.add(metaKey{mount: mount, path: p}, newStatEntry(a.origin, p, a.info, true, a.expires))
	}
	return a.ofPart
}

func newStatEntry(o origin, p string, info ufs.Info, found bool, expires time.Time) *metaEntry {
	return &metaEntry{
		origin: o, expires: expires, found: found, info: info,
		bytes: int64(metaEntryCost + len(p) + len(info.Path) + len(info.Tag) + attrCost(&info)),
	}
}

// correct forgets the listing of the parent of p if it says otherwise than the
// under-store just did: it would bring back the version that is gone. Of what it leaves
// out it says nothing.
func (c *metaCache) correct(mount mountVersion, p string, info ufs.Info, found bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	above, child, ok := c.above(mount, p)
	if !ok || above.leavesOut(p) {
		return
	}
	switch {
	case child == nil && (!found || above.part):
	case child != nil && found && child.Type == info.Type && child.Tag == info.Tag && child.Size == info.Size:
	default:
		dir, _ := splitPath(p)
		c.lru.Remove(metaKey{mount: mount, path: dir, list: true})
	}
}

// putListing keeps an entry from newWholeEntry.
func (c *metaCache) putListing(mount mountVersion, dir string, e *metaEntry) {
	c.put(metaKey{mount: mount, path: dir, list: true}, e)
}

// newWholeEntry holds all children of a directory, and what its listing left out;
// absence is until when it is known that there are no others.
func newWholeEntry(o origin, dir string, children []ufs.Info, leftOut []ufs.LeftOut, expires, absence time.Time) *metaEntry {
	e := newListingEntry(dir, children, expires)
	e.origin, e.absence, e.relist, e.leftOut = o, absence, absence, leftOut
	if len(leftOut) > 0 {
		e.hidden = make(map[string]struct{}, len(leftOut))
	}
	for i := range leftOut {
		e.hidden[leftOut[i].Path] = struct{}{}
		e.bytes += int64(metaEntryCost + len(leftOut[i].Path)) // its error has texts too
	}
	return e
}

// putPart keeps children of a directory that may have more. It does not take
// the place of what says more. walked is as in metaEntry.
func (c *metaCache) putPart(mount mountVersion, o origin, dir string, children []ufs.Info, walked bool, expires time.Time) {
	e := newListingEntry(dir, children, expires)
	e.origin, e.part, e.walked = o, true, walked
	c.put(metaKey{mount: mount, path: dir, list: true}, e)
}

func newListingEntry(dir string, children []ufs.Info, expires time.Time) *metaEntry {
	e := &metaEntry{
		expires: expires, children: children, byKey: make([]int32, len(children)),
		bytes: int64(metaEntryCost + len(dir)),
	}
	for i := range children {
		e.byKey[i] = int32(i)
		e.bytes += int64(metaListingCost + len(children[i].Path) + len(children[i].Tag) + attrCost(&children[i]))
	}
	slices.SortFunc(e.byKey, func(a, b int32) int {
		return cmp.Or(ufs.CompareKeys(&children[a], &children[b]), cmp.Compare(a, b))
	})
	return e
}

// child returns the child of a listing with that path: the file, if it is a
// directory too. It is nil if there is none.
func (e *metaEntry) child(p string) *ufs.Info {
	for _, t := range []ufs.Type{ufs.File, ufs.Dir} {
		if i, ok := e.search(&ufs.Info{Path: p, Type: t}); ok {
			return &e.children[e.byKey[i]]
		}
	}
	return nil
}

// search returns where a child stands in byKey, or would.
func (e *metaEntry) search(child *ufs.Info) (int, bool) {
	return slices.BinarySearchFunc(e.byKey, child, func(i int32, child *ufs.Info) int { return ufs.CompareKeys(&e.children[i], child) })
}

// seek returns the first place in byKey whose child does not sort before a key.
func (e *metaEntry) seek(key string) int {
	at, _ := slices.BinarySearchFunc(e.byKey, key, func(i int32, key string) int { return cmp.Compare(e.children[i].Key(), key) })
	return at
}

func (c *metaCache) put(k metaKey, e *metaEntry) {
	if e.bytes > c.bound {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.part {
		if old, ok := c.fresh(k); ok && !c.invalidated.outdates(old.origin, k.path, ufs.Dir) && (!old.part || len(old.children) > len(e.children)) {
			return
		}
	}
	c.add(k, e)
}

// add enters e, and evicts what exceeds the bound. The lock is held.
func (c *metaCache) add(k metaKey, e *metaEntry) {
	c.lru.Remove(k) // Add would replace it without telling the callback
	c.lru.Add(k, e)
	c.order.add(k, e)
	c.bytes += e.bytes
	for c.bytes > c.bound {
		c.lru.RemoveOldest()
	}
}

// retain forgets the entries of under-store mounts for which keep is false.
func (c *metaCache) retain(keep func(mount mountVersion) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, k := range c.lru.Keys() {
		if !keep(k.mount) {
			c.lru.Remove(k)
		}
	}
}

// size returns the number of entries and what they take, in bytes.
func (c *metaCache) size() (entries int, bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lru.Len(), c.bytes
}
