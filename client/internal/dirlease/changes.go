package dirlease

import (
	"path"

	"github.com/cespare/xxhash/v2"
)

// marks tell which answers were overtaken. Inodes, names and leases share a few of them by their hashes, which at
// worst keeps an answer out of the cache.
type marks struct {
	clock uint64
	all   [1 << markBits]struct {
		at      uint64 // when it was last recalled, or when a change of it last began or ended
		pending int    // changes
	}
}

type mark uint16

const markBits = 12

func markOf(hash uint64) mark { return mark(hash * 0x9e3779b97f4a7c15 >> (64 - markBits)) }

func ofInode(inode uint64) mark { return markOf(inode) }
func ofLease(dir uint64) mark   { return markOf(^dir) }
func ofName(name string) mark   { return markOf(xxhash.Sum64String(name)) }

func (m *marks) touch(k mark, pending int) {
	m.clock++
	m.all[k].at = m.clock
	m.all[k].pending += pending
}

func (m *marks) isQuiet(r Request, k mark) bool {
	return m.all[k].pending == 0 && m.all[k].at <= r.began
}

// Name is a name in a directory, or, under write-back, a path.
type Name struct {
	Dir        uint64
	Name, Path string
}

// Change is one that the mount makes itself.
type Change[V any] struct {
	Request

	c     *Cache[V]
	names []Name
	dirs  []*directory // of the names; nil for those that the change does not teach
	marks []mark
}

// Change drops what a change of an inode, which may be 0, and of some names concerns. The call names its Holder,
// which keeps its leases. End or Fail follows.
func (c *Cache[V]) Change(inode uint64, names ...Name) *Change[V] {
	c.mu.Lock()
	defer c.mu.Unlock()
	ch := &Change[V]{c: c, names: names, dirs: make([]*directory, len(names))}
	if inode != 0 {
		ch.marks = append(ch.marks, ofInode(inode))
		c.dropItem(inode)
	}
	for i, at := range names {
		d, name := c.byPath[path.Dir(at.Path)], path.Base(at.Path)
		if at.Path == "" {
			d, name, ch.dirs[i] = c.dirs[at.Dir], at.Name, c.dirs[at.Dir]
			ch.marks = append(ch.marks, ofInode(at.Dir))
			c.dropItem(at.Dir)
		}
		if ch.marks = append(ch.marks, ofName(name)); d != nil {
			c.setName(d, name, unknown)
		}
	}
	for _, k := range ch.marks {
		c.touch(k, 1)
	}
	ch.Request = c.ask()
	return ch
}

// End follows the leader's answer. It enters the result, which may be the zero value, and the inodes that the
// first of the names have now, with 0 for none.
func (ch *Change[V]) End(result Item[V], inodes ...uint64) {
	c := ch.c
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, k := range ch.marks {
		c.all[k].pending--
	}
	for i, inode := range inodes {
		if d, name := ch.dirs[i], ch.names[i].Name; d != nil && c.dirs[d.inode] == d && c.isQuiet(ch.Request, ofName(name)) {
			c.setName(d, name, inode)
		}
	}
	c.put(ch.Request, result)
	for _, k := range ch.marks {
		c.touch(k, 0)
	}
}

// Fail is End for a change that may yet be made.
func (ch *Change[V]) Fail() {
	ch.c.mu.Lock()
	if ch.Holder == ch.c.id {
		ch.c.leave()
	}
	ch.c.mu.Unlock()
	ch.End(Item[V]{})
}
