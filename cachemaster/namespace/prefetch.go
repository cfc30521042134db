package namespace

import (
	"context"
	"iter"
	"slices"
	"strings"

	"millrace/cachemaster/fsm"
	"millrace/ufs"
)

// Prefetch is Children for a client that wants some entries for lookups to come. In an area
// (ranges.go) it gets what the ranges have brought, marked as Incomplete: listing the
// directory would cost the requests that they save.
func (n *Namespace) Prefetch(ctx context.Context, p string, want int, leftOut func(ufs.LeftOut)) iter.Seq2[File, error] {
	return func(yield func(File, error) bool) {
		st := n.state()
		m, dir, ok := resolve(st, p)
		var paths []string
		if ok && CheckPath(p) == nil && m.Back == nil && n.indexOf(m) == nil && len(childMounts(st, p)) == 0 && !n.cache.holds(versionOf(m), dir) {
			paths = n.childrenInRanges(ctx, m, dir, min(want, n.cfg.MaxListingEntries))
		}
		if len(paths) == 0 || n.mayHaveIndex(ctx, m, dir) {
			n.Children(ctx, p, leftOut)(yield)
			return
		}
		n.hits.Add(1)
		for i, rel := range paths {
			price := 0
			if i%namesPerList == 0 {
				price = listPrice
			}
			if answer, ok := n.known(m, rel); ok && answer.err == nil {
				n.use(m, rel, answer, price)
				if !yield(File{Path: Absolute(string(m.Path), rel), Mount: m, Info: answer.info, Valid: n.valid(answer.expires), Incomplete: true}, nil) {
					return
				}
			}
		}
	}
}

// mayHaveIndex searches for the attribute indexes in and above dir. Ranges have objects without their lines.
func (n *Namespace) mayHaveIndex(ctx context.Context, m fsm.Mount, dir string) bool {
	l := n.walkOf(m)
	return l.x != nil && (l.search(ctx, dir) != nil || l.x.isUsed(m))
}

// childrenInRanges returns the paths of the first children of dir, in order; nil if dir is better
// listed by itself.
func (n *Namespace) childrenInRanges(ctx context.Context, m fsm.Mount, dir string, want int) (paths []string) {
	after, end := dirKey(dir), dirKey(dir)+afterAll
	for ranges := 0; after < end && len(paths) < want; ranges++ {
		if ranges > 2+len(paths)/tinyDir { // they are full of what lies deeper
			return nil
		}
		r, ok := n.cover(ctx, m, after+" ") // about the next key
		if !ok || n.cache.invalidated.within(r.origin, dir) {
			return nil
		}
		paths = append(paths, n.cache.childrenIn(versionOf(m), dir, after, min(r.last, end))...)
		after = r.last
	}
	slices.Sort(paths)
	paths = slices.Compact(paths)
	return paths[:min(len(paths), want)]
}

// childrenIn returns the children of dir with keys in (after, last] that the cache may answer for.
func (c *metaCache) childrenIn(mount mountVersion, dir, after, last string) (paths []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for k := range c.order.from(mount, after) {
		if k.path > last {
			break
		}
		p := strings.TrimSuffix(k.path, "/")
		if parent, _ := splitPath(p); parent == dir && k.path > after && !k.list {
			paths = append(paths, p)
		}
	}
	if e, ok := c.fresh(metaKey{mount: mount, path: dir, list: true}); ok {
		for _, i := range e.byKey[e.seek(after):] {
			if key := e.children[i].Key(); key > last {
				break
			} else if key > after {
				paths = append(paths, e.children[i].Path)
			}
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}
