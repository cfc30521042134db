package client

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/client/internal/predict"
	"millrace/client/internal/route"
)

// Read-ahead may take one part in aheadShare of the smallest cache, so that files are not evicted
// before their turn, and at most maxAheadBytes.
const aheadShare, maxAheadBytes = 8, 128 << 20

// ReadAhead turns on read-ahead across files, until stop is called. When a directory is read in the
// order of its names, or all of it in any order, the workers fetch files before they are opened.
// Mounts and gateways use it.
//
// cached returns what the caller knows of a directory, and must neither block nor read files. If it is
// nil or knows too little, the client lists ahead of readers that go in order.
func (c *Client) ReadAhead(cached func(dir string) Listing) (stop func()) {
	return c.ahead.listings.addSource(cached)
}

// readAhead tells the predictor of accesses, and carries out its plans.
type readAhead struct {
	c        *Client
	listings listings

	mu        sync.Mutex
	predictor *predict.Predictor[*Entry]
}

// observe enters an access. Its path, size and time are filled in here.
func (a *readAhead) observe(e *Entry, access predict.Access) {
	listing, on := a.listings.around(e.Path)
	if !on {
		return
	}
	budget := min(a.c.router.SmallestCache()/aheadShare, maxAheadBytes)
	a.mu.Lock()
	access.Path, access.Size, access.At = e.Path, e.Size, time.Now()
	plan := a.predictor.Observe(access, listing, budget)
	a.mu.Unlock()
	if plan.List {
		a.c.tasks.tryAhead(func(ctx context.Context) { a.listings.listAfter(ctx, a.c, e) })
	}
	for _, b := range plan.Batches {
		switch b.Likelihood {
		case predict.Next:
			a.c.prefetch(b.Files, b.Prefix, math.MaxInt64, blockio.PriorityLoad)
		case predict.Later:
			a.c.prefetch(b.Files, b.Prefix, math.MaxInt64, blockio.PriorityRepair)
		case predict.Possible:
			a.c.PrepareCached(b.Files)
		}
	}
}

// prefetch gets files ready in the background. It takes the descriptors of those that this host has,
// and has the owners fetch length bytes of the others, unless they are longer than maxSize.
func (c *Client) prefetch(entries []*Entry, length, maxSize int64, p blockio.Priority) {
	c.tasks.tryAhead(func(ctx context.Context) {
		files := slices.DeleteFunc(c.readers(entries), func(f *route.Reader) bool { return c.local.Has(f.ID()) })
		c.local.PrepareCached(ctx, asRemotes(files))
		files = slices.DeleteFunc(files, func(f *route.Reader) bool { return f.Size() > maxSize || c.local.Has(f.ID()) })
		if len(files) == 0 {
			return
		}
		if p == blockio.PriorityLoad && slices.ContainsFunc(files, (*route.Reader).IsOwnedHere) {
			c.local.Trim(2 * c.router.SmallestCache() / aheadShare) // a worker cannot evict open files, and a recall takes a second
		}
		c.router.Prefetch(ctx, files, blockio.PrefetchOptions{Length: length, Priority: p})
		files = slices.DeleteFunc(files, func(f *route.Reader) bool { return f.Size() > block.PageSize || !f.IsOwnedHere() })
		c.local.Fill(ctx, asRemotes(files), p)
	})
}
