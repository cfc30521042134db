package namespace

import (
	"context"
	"time"

	"millrace/cachemaster/fsm"
)

// Files are added even to data that never changes. So with freshness "never" a listing
// tells of its files for good, but is itself given for missing_ttl only. While the
// under-store is away the old one is given on: such data stays readable from the cache.

// keptListing returns the whole listing of a directory from the cache, after listing it
// again if that is due. ok is false if the caller has to ask the under-store.
func (n *Namespace) keptListing(ctx context.Context, index uint64, m fsm.Mount, rel string) (e *metaEntry, ok bool) {
	e, ok = n.cache.listing(versionOf(m), rel)
	if !ok || !e.due(n.now()) {
		return e, ok
	}
	if err := n.relist(ctx, index, m, rel); Passing(err) && ctx.Err() == nil {
		return n.cache.postpone(versionOf(m), rel, e, n.absence(time.Time{})), true
	}
	next, ok := n.cache.listing(versionOf(m), rel)
	return next, ok && next != e
}

// relist lists a directory until the cache has it, or is not going to.
func (n *Namespace) relist(ctx context.Context, index uint64, m fsm.Mount, rel string) error {
	r, err := n.joinListing(ctx, index, m, rel, false, 0)
	if err != nil {
		return err
	}
	defer r.leave()
	for {
		infos, names, err := r.next(ctx)
		if _, _, ok := r.l.whole(err); !ok || len(infos)+len(names) == 0 {
			return err
		}
	}
}

// due reports whether a listing that never expires is to be asked for again.
func (e *metaEntry) due(now time.Time) bool { return e.expires.IsZero() && !now.Before(e.relist) }

// postpone returns e as a listing that is due then, which takes its place.
func (c *metaCache) postpone(mount mountVersion, dir string, e *metaEntry, then time.Time) *metaEntry {
	k := metaKey{mount: mount, path: dir, list: true}
	c.mu.Lock()
	defer c.mu.Unlock()
	later := *e
	later.relist = then
	if there, _ := c.lru.Peek(k); there == e {
		c.lru.Add(k, &later) // of the same size
	}
	return &later
}

// complete returns File.Complete for a listing with these times.
func (n *Namespace) complete(expires, relist time.Time) time.Duration {
	if !expires.IsZero() {
		return 0
	}
	return max(n.valid(relist), time.Millisecond)
}
