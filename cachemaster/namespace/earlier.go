package namespace

import (
	"path"
	"slices"

	"millrace/internal/changes"
	"millrace/internal/nspath"
	"millrace/ufs"
)

// earlier is what was known of a tree before a sync: from the last one where there
// was one, and else from the metadata cache, however old that is.
type earlier struct {
	files   []seenFile // by path
	synced  treeSet
	missing treeSet               // lookups found nothing there
	listed  map[string]*metaEntry // directories of which no child with files is unknown
}

func (n *Namespace) earlier(p string) *earlier {
	k := &earlier{missing: treeSet{}, listed: make(map[string]*metaEntry)}
	if k.files, k.synced = n.baseline.at(p); k.synced.covers(p) {
		return k
	}
	st := n.state()
	keys, entries := n.cache.all()
	for i, e := range entries {
		at := Absolute(e.origin.root, keys[i].path)
		if !nspath.Within(at, p) && !nspath.Within(p, at) {
			continue
		}
		if m, _, _ := resolve(st, at); versionOf(m) == keys[i].mount {
			k.learn(p, at, keys[i].list, e, outermost(st, at))
		}
	}
	slices.SortStableFunc(k.files, byPath)
	k.files = slices.CompactFunc(k.files, func(a, b seenFile) bool { return a.path == b.path })
	return k
}

// learn takes in what the cache's entry for a path says of the tree at p. nested are
// the mount points below that path.
func (k *earlier) learn(p, at string, list bool, e *metaEntry, nested []string) {
	infos := e.children
	switch {
	case e.found:
		infos = []ufs.Info{e.info}
	case !list && len(nested) == 0:
		k.missing[at] = true
	case list && (!e.part || e.walked):
		k.listed[at] = e
	}
	for i := range infos {
		file := Absolute(e.origin.root, infos[i].Path)
		if infos[i].Type == ufs.File && nspath.Within(file, p) && !k.synced.covers(file) && !shadowed(file, nested) {
			k.files = append(k.files, seenAs(file, &infos[i]))
		}
	}
}

// lacked reports whether a file that is not among k.files is known to have been missing.
func (k *earlier) lacked(f *File) bool {
	if k.synced.covers(f.Path) || k.missing.covers(f.Path) {
		return true
	}
	root := string(f.Mount.Path)
	for at := range changes.Upward(f.Path) {
		if at == root {
			break
		}
		if e := k.listed[path.Dir(at)]; e != nil {
			rel := relative(at, root)
			return e.child(rel) == nil && !e.leavesOut(rel)
		}
	}
	return false
}
