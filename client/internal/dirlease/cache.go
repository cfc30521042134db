// Package dirlease is a mount's cache of the leader's answers about trees, under read leases on their directories.
// It has the answers (cache.go, listings.go), learns from the mount's own changes (changes.go), and keeps the
// holder's side of the renewals (holder.go). It makes no call itself.
//
// Invariants:
//   - It gives the answer that the leader would give, or none.
//   - An answer is entered only if no recall, own change or loss of the leases has overtaken it.
//   - What an own change concerns is dropped before that is sent. If its outcome is uncertain, all is.
//   - A directory that is complete has every name, if only as unknown. A cached file is among the names of its directory.
//   - It is bounded in bytes. When it is full, it starts again.
package dirlease

import (
	"math"
	"path"
	"sync"
	"time"
)

const (
	maxBytes = 64 << 20
	// What these take beside their texts, in bytes.
	dirBytes, nameBytes, itemBytes = 400, 64, 900

	// What a name has in place of an inode.
	missing, unknown = 0, math.MaxUint64
)

// Item is an answer about an inode.
type Item[V any] struct {
	Value V
	Inode uint64
	Path  string
	// Lease is the directory under whose lease Holder may cache it: the inode itself, or that which has the file. With
	// 0 it may not.
	Lease, Holder uint64
	// Reported has the leader told when it is used.
	Reported bool
}

// Cache is safe for concurrent use.
type Cache[V any] struct {
	now    func() time.Time
	wanted chan struct{}

	mu sync.Mutex
	holder
	marks
	dirs     map[uint64]*directory
	byPath   map[string]*directory
	items    map[uint64]*Item[V]
	listings map[uint64]*Listing[V]
	bytes    int
}

type directory struct {
	inode    uint64
	path     string
	names    map[string]uint64
	complete bool
	// A listing has entered all names up to the cursor, and has begun with this request.
	cursor  string
	listing Request
}

// New returns a cache without leases.
func New[V any](now func() time.Time) *Cache[V] {
	c := &Cache[V]{now: now, wanted: make(chan struct{}, 1)}
	c.dropAll()
	return c
}

// Stat returns the answer about an inode.
func (c *Cache[V]) Stat(inode uint64) (v V, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isValid() {
		return v, false
	}
	return c.use(inode)
}

// Lookup returns what has a name, which is the zero value if nothing has, and the path of its directory.
func (c *Cache[V]) Lookup(dir uint64, name string) (v V, dirPath string, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.dirs[dir]
	if d == nil || !c.isValid() {
		return v, "", false
	}
	inode, known := d.names[name]
	if inode == missing {
		return v, d.path, known || d.complete
	}
	v, ok = c.use(inode)
	return v, d.path, ok
}

func (c *Cache[V]) use(inode uint64) (v V, ok bool) {
	item := c.items[inode]
	if item == nil {
		return v, false
	} else if item.Reported {
		c.used[inode] = struct{}{}
	}
	return item.Value, true
}

// Request is a call to the leader whose answer may be cached.
type Request struct {
	// Holder is for the call to name. It is 0 while there is none.
	Holder uint64

	began uint64
}

// Ask comes before a call.
func (c *Cache[V]) Ask() Request {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ask()
}

func (c *Cache[V]) ask() Request {
	c.want()
	return Request{Holder: c.id, began: c.clock}
}

// Put enters the answer about an inode.
func (c *Cache[V]) Put(r Request, item Item[V]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.put(r, item)
}

func (c *Cache[V]) put(r Request, item Item[V]) {
	dir, name := item.Path, ""
	if item.Lease != item.Inode {
		dir, name = path.Dir(item.Path), path.Base(item.Path)
	}
	if item.Holder != r.Holder || !c.isQuiet(r, ofInode(item.Inode)) || name != "" && !c.isQuiet(r, ofName(name)) {
		return
	}
	d := c.leased(r, item.Lease, dir)
	if d == nil {
		return
	} else if name != "" {
		c.setName(d, name, item.Inode)
	}
	c.dropItem(item.Inode)
	c.items[item.Inode] = &item
	c.bytes += item.bytes()
}

func (i *Item[V]) bytes() int { return itemBytes + 2*len(i.Path) }

// PutName enters the inode that has a name in a leased directory; 0 if none has.
func (c *Cache[V]) PutName(r Request, dir uint64, dirPath, name string, inode uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d := c.leased(r, dir, dirPath); d != nil && c.isQuiet(r, ofName(name)) {
		c.setName(d, name, inode)
	}
}

// leased returns a directory that an answer has said to be leased; nil if that is not so any more.
func (c *Cache[V]) leased(r Request, inode uint64, p string) *directory {
	if c.bytes > maxBytes {
		c.leave()
	}
	if inode == 0 || r.Holder == 0 || r.Holder != c.id || !c.isQuiet(r, ofLease(inode)) {
		return nil
	}
	d := c.dirs[inode]
	if d == nil {
		d = &directory{inode: inode, path: p, names: make(map[string]uint64)}
		c.dirs[inode], c.byPath[p] = d, d
		c.bytes += dirBytes + len(p)
	}
	return d
}

func (c *Cache[V]) setName(d *directory, name string, inode uint64) {
	old, known := d.names[name]
	if known {
		c.bytes -= nameBytes + len(name)
	}
	if item := c.items[old]; old != inode && item != nil && item.Lease == d.inode {
		c.dropItem(old)
	}
	if inode == missing && d.complete {
		delete(d.names, name)
		return
	}
	d.names[name] = inode
	c.bytes += nameBytes + len(name)
}

func (c *Cache[V]) dropItem(inode uint64) {
	if item := c.items[inode]; item != nil {
		delete(c.items, inode)
		c.bytes -= item.bytes()
	}
}

// recall drops a directory, and the answers about it that are on their way.
func (c *Cache[V]) recall(inode uint64) {
	c.touch(ofLease(inode), 0)
	d := c.dirs[inode]
	if d == nil {
		return
	}
	d.complete = true // so that its names are deleted
	for name := range d.names {
		c.setName(d, name, missing)
	}
	c.dropItem(inode)
	c.dropListing(inode)
	delete(c.dirs, inode)
	delete(c.byPath, d.path)
	c.bytes -= dirBytes + len(d.path)
}

func (c *Cache[V]) dropAll() {
	c.dirs, c.byPath = make(map[uint64]*directory), make(map[string]*directory)
	c.items, c.listings, c.bytes = make(map[uint64]*Item[V]), make(map[uint64]*Listing[V]), 0
}
