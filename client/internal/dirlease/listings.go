package dirlease

import "slices"

// PutPage enters the names of a leased directory that follow a cursor, which is empty for the first ones. So is
// next for the last ones.
func (c *Cache[V]) PutPage(r Request, dir uint64, dirPath, cursor, next string, names []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.leased(r, dir, dirPath)
	if d == nil || d.complete || cursor != "" && cursor != d.cursor || !c.isQuiet(r, ofInode(dir)) {
		return
	}
	if d.cursor = next; cursor == "" {
		d.listing = r
	}
	for _, name := range names {
		if _, known := d.names[name]; !known {
			c.setName(d, name, unknown)
		}
	}
	d.complete = next == "" && c.isQuiet(d.listing, ofInode(dir))
}

// Listing is all that a directory has. The attributes of Items without a Lease may have changed since.
type Listing[V any] struct {
	Names []string
	Items []Item[V]

	asked Request
}

func (l *Listing[V]) bytes() (n int) {
	for i := range l.Items {
		n += l.Items[i].bytes()
	}
	return n
}

// PutListing keeps that of a leased directory whose names were known before. So a scan leaves none.
func (c *Cache[V]) PutListing(r Request, dir uint64, dirPath string, l Listing[V]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d := c.leased(r, dir, dirPath); d != nil && d.complete {
		c.dropListing(dir)
		l.asked, c.listings[dir] = r, &l
		c.bytes += l.bytes()
	}
}

// Listing returns that of a directory, unless the mount has changed anything in it since. It must not be changed.
func (c *Cache[V]) Listing(dir uint64) *Listing[V] {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.listings[dir]
	changed := func(i Item[V]) bool { return i.Lease != 0 && !c.isQuiet(l.asked, ofInode(i.Inode)) }
	if l == nil || !c.isValid() || !c.isQuiet(l.asked, ofInode(dir)) || slices.ContainsFunc(l.Items, changed) {
		return nil
	}
	return l
}

func (c *Cache[V]) dropListing(dir uint64) {
	if l := c.listings[dir]; l != nil {
		delete(c.listings, dir)
		c.bytes -= l.bytes()
	}
}
