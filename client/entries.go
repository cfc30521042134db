package client

import (
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/block"
	"millrace/client/internal/route"
	"millrace/internal/changes"
)

// Known returns the cached entry of a file, with its ticket, while that is valid; nil if a
// master would have to be asked.
func (c *Client) Known(p string) *Entry {
	now := time.Now()
	e := c.entries.get(p, now)
	if e == nil || route.Expired(e.Ticket, now) || c.entries.stale.Contains(p) {
		return nil
	}
	return e
}

// Remember caches the entries of a list for Known and Open, for as long as they are valid. It
// skips those without a ticket, and those for which a later answer is cached.
func (c *Client) Remember(entries []*Entry) {
	now := time.Now()
	for _, e := range entries {
		if now.Before(e.ValidUntil) {
			c.entries.put(e)
		}
	}
}

// maxStale bounds entryCache.stale.
const maxStale = 1024

// entryCache holds the entries of files, so that they can be opened without a master.
type entryCache struct {
	putting sync.Mutex // held to replace one of files
	files   *lru.Cache[string, *Entry]
	// invalidated says when paths were invalidated, by the masters or by this client's changes.
	invalidated *changes.Timeline
	// stale has the paths whose version a worker found gone. The next Stat has the master ask
	// the under-store.
	stale *lru.Cache[string, struct{}]
	// described has the metadata of objects.
	described *lru.Cache[block.FileID, described]
}

func newEntryCache(size int) *entryCache {
	c := &entryCache{invalidated: changes.NewTimeline()}
	c.files, _ = lru.New[string, *Entry](size) // fails only for a size below one
	c.described, _ = lru.New[block.FileID, described](size)
	c.stale, _ = lru.New[string, struct{}](maxStale)
	return c
}

// get returns the entry of a file; nil if there is none, or if it has expired or was invalidated.
func (c *entryCache) get(p string, now time.Time) *Entry {
	e, ok := c.files.Get(p)
	if !ok || !now.Before(e.ValidUntil) || c.invalidated.Within(e.Path, e.Asked) {
		return nil
	}
	return e
}

// put caches the entry of a file that has a ticket, unless the cached one was requested later:
// a list may take long.
func (c *entryCache) put(e *Entry) {
	if e.Dir || e.Ticket == nil {
		return
	}
	c.putting.Lock()
	defer c.putting.Unlock()
	if e.Restricted { // which only says that nobody has checked
		if public := c.get(e.Path, time.Now()); public != nil && !public.Restricted && public.FileID == e.FileID && e.Attr == nil {
			return
		}
	}
	if there, ok := c.files.Peek(e.Path); !ok || !there.Asked.After(e.Asked) {
		c.files.Add(e.Path, e)
	}
}

// reconcile drops the cached entry of a file that a list shows otherwise.
func (c *entryCache) reconcile(listed *Entry) {
	if e, ok := c.files.Peek(listed.Path); ok && !listed.Marker && (e.FileID != listed.FileID || !e.MTime.Equal(listed.MTime)) {
		c.files.Remove(listed.Path)
	}
}

// invalidate expires all answers about the paths that were requested until now.
func (c *entryCache) invalidate(paths ...string) { c.invalidated.Add(paths, nil) }

// invalidateTrees is invalidate for the paths and all that is below them.
func (c *entryCache) invalidateTrees(paths ...string) { c.invalidated.Add(nil, paths) }

// markStale records that a worker found the cached version of p gone.
func (c *entryCache) markStale(p string) {
	c.files.Remove(p)
	c.stale.Add(p, struct{}{})
}
