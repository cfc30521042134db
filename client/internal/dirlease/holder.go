package dirlease

import (
	"maps"
	"slices"
	"time"
)

// idleAfter is for how long leases are renewed after their last use.
const idleAfter = 5 * time.Minute

// holder is what the leader knows this cache as.
type holder struct {
	id      uint64 // 0: there is none, and nothing is cached
	left    uint64 // the last one, until the leader knows that it has ended
	until   time.Time
	lastUse time.Time
	used    map[uint64]struct{}
}

// isValid goes by the wall clock too, since the other one stands still while the host is suspended.
func (c *Cache[V]) isValid() bool {
	c.lastUse = c.now()
	return c.lastUse.Before(c.until) && c.lastUse.Round(0).Before(c.until.Round(0))
}

func (c *Cache[V]) want() {
	if c.lastUse = c.now(); c.id == 0 {
		select {
		case c.wanted <- struct{}{}:
		default:
		}
	}
}

// Wanted signals when a call has gone without a holder.
func (c *Cache[V]) Wanted() <-chan struct{} { return c.wanted }

// Idle reports whether leases are not worth their renewals.
func (c *Cache[V]) Idle() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now().Sub(c.lastUse) > idleAfter
}

// Renewal is a call that renews the leases. There is one at a time.
type Renewal struct {
	// Holder is 0 for a call that joins. Left has ended; it may be 0.
	Holder, Left uint64
	// Used are the items that are Reported, and were used since the last call.
	Used []uint64

	sent time.Time
}

// Renew comes before such a call, and Renewed or Leave after it.
func (c *Cache[V]) Renew() Renewal {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := Renewal{Holder: c.id, Left: c.left, Used: slices.Collect(maps.Keys(c.used)), sent: c.now()}
	c.used = make(map[uint64]struct{})
	return r
}

// Renewed enters the answer. With a holder of 0 all leases are lost.
func (c *Cache[V]) Renewed(r Renewal, holder uint64, valid time.Duration, recalled []uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.left == r.Left {
		c.left = 0
	}
	if holder == 0 || r.Holder != c.id {
		c.leave()
		return
	}
	for _, dir := range recalled {
		c.recall(dir)
	}
	c.id, c.until = holder, r.sent.Add(valid)
}

// Leave drops all leases.
func (c *Cache[V]) Leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leave()
}

func (c *Cache[V]) leave() {
	if c.id != 0 {
		c.id, c.left, c.until = 0, c.id, time.Time{}
		c.dropAll()
	}
}
