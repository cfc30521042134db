package namespace

import (
	"iter"

	"github.com/tidwall/btree"

	"millrace/ufs"
)

// keyOrder has the cache's listings, and its lookups that found something, in the order in which
// an under-store lists their paths. It is guarded by metaCache.mu.
type keyOrder struct{ tree *btree.BTreeG[orderedKey] }

// orderedKey is a metaKey with ufs.Info.Key in place of the path.
type orderedKey metaKey

func newKeyOrder() *keyOrder {
	return &keyOrder{btree.NewBTreeGOptions(func(a, b orderedKey) bool {
		switch {
		case a.mount != b.mount:
			return a.mount < b.mount
		case a.path != b.path:
			return a.path < b.path
		default:
			return !a.list && b.list
		}
	}, btree.Options{NoLocks: true})}
}

// dirKey returns what the paths below dir begin with.
func dirKey(dir string) string {
	if dir == "" {
		return ""
	}
	return dir + "/"
}

func orderedKeyOf(k metaKey, e *metaEntry) orderedKey {
	if k.list || e.info.Type == ufs.Dir {
		k.path = dirKey(k.path)
	}
	return orderedKey(k)
}

func (o *keyOrder) add(k metaKey, e *metaEntry) {
	if k.list || e.found {
		o.tree.Set(orderedKeyOf(k, e))
	}
}

func (o *keyOrder) remove(k metaKey, e *metaEntry) { o.tree.Delete(orderedKeyOf(k, e)) }

// from yields the keys of a mount from first on. The cache must not change meanwhile.
func (o *keyOrder) from(mount mountVersion, first string) iter.Seq[orderedKey] {
	return func(yield func(orderedKey) bool) {
		o.tree.Ascend(orderedKey{mount: mount, path: first}, func(k orderedKey) bool { return k.mount == mount && yield(k) })
	}
}
