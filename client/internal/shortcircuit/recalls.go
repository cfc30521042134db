package shortcircuit

import (
	"context"
	"maps"
	"slices"
	"time"

	"millrace/block"
	"millrace/blockio"
)

// An unused descriptor is kept for the file's next reader, which saves a request. But while
// it is open, the worker cannot reuse the file's space, and it may be one that the worker
// would no longer hand out. So the workers are polled for recalls.

const (
	// pollEvery is how often uses are reported and recalls are polled for.
	pollEvery   = time.Second
	pollTimeout = 2 * time.Second
	// heldEvery is how often a descriptor that stays in use counts as used again.
	heldEvery = time.Minute
	// answerHolds is how long a worker's answer to a poll is trusted.
	answerHolds = 10 * time.Second
	// Without such an answer, a descriptor is closed when it has been unused for
	// descriptorIdle, and an unused one is not reused once it is descriptorKept old.
	descriptorIdle = 5 * time.Second
	descriptorKept = time.Minute
	// forgetIssuer is how long a silent worker is still polled for the sake of listeners.
	// When it hands out something again, its first answer recalls everything.
	forgetIssuer = 10 * time.Minute
)

// issuer is a worker that has handed out descriptors. Its fields are guarded by Cache.mu.
type issuer struct {
	id       block.WorkerID
	files    int           // its descriptors in the cache
	position uint64        // in its log of recalls, for the next poll
	answered time.Time     // zero before its first answer
	since    time.Time     // when it answered last, or handed out its first one
	idle     time.Duration // how long it lets unused descriptors stay open
}

// issuerOf returns the issuer of a worker's descriptors. The caller holds c.mu.
func (c *Cache) issuerOf(id block.WorkerID) *issuer {
	k := c.issuers[id]
	if k == nil {
		k = &issuer{id: id, since: time.Now()}
		c.issuers[id] = k
		select {
		case c.wake <- struct{}{}:
		default:
		}
	}
	return k
}

// answers reports whether the worker has answered a poll recently.
func (k *issuer) answers(now time.Time) bool { return now.Sub(k.answered) < answerHolds }

// holds reports whether an unused descriptor may be reused.
func (k *issuer) holds(f *sharedFile, now time.Time) bool {
	return k.answers(now) || now.Sub(f.came) < descriptorKept
}

// allowance is how long unused descriptors may stay open.
func (k *issuer) allowance(now time.Time) time.Duration {
	if k.answers(now) {
		return k.idle
	}
	return descriptorIdle
}

// Run reports uses, polls for recalls and closes idle descriptors, until ctx ends.
func (c *Cache) Run(ctx context.Context) {
	if c.limit == 0 {
		return
	}
	ticker := time.NewTicker(pollEvery)
	defer ticker.Stop()
	held := time.Now()
	for {
		select {
		case now := <-ticker.C:
			again := now.Sub(held) >= heldEvery
			if again {
				held = now
			}
			c.reportUses(ctx, c.gather(again))
			c.pollRecalls(ctx)
			c.dropIdlePartials(c.now())
			c.closeIdle(time.Now())
		case <-c.wake: // what is handed out before the first answer cannot be kept
			c.pollRecalls(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// gather returns the uses since the last time, by worker. With held,
// descriptors in use count once more.
func (c *Cache) gather(held bool) map[block.WorkerID][]blockio.Touch {
	c.mu.Lock()
	defer c.mu.Unlock()
	if held {
		for _, f := range c.files {
			if f.users > 0 {
				c.touch(f)
			}
		}
	}
	if len(c.touches) == 0 {
		return nil
	}
	all := make(map[block.WorkerID][]blockio.Touch)
	for id, t := range c.touches {
		all[t.worker] = append(all[t.worker], blockio.Touch{FileID: id, Count: t.count})
	}
	clear(c.touches)
	return all
}

// reportUses tells the workers of uses, for their eviction order. A report that fails is lost.
func (c *Cache) reportUses(ctx context.Context, all map[block.WorkerID][]blockio.Touch) {
	for id, touches := range all {
		within, cancel := context.WithTimeout(ctx, pollTimeout)
		if err := c.deps.Workers.Touch(within, id, touches); err != nil {
			c.deps.Log.Debug("tell a worker which cached files were read", "worker", string(id), "error", err)
		}
		cancel()
	}
}

// pollRecalls asks the workers which descriptors they want back.
func (c *Cache) pollRecalls(ctx context.Context) {
	for _, q := range c.toPoll() {
		now := time.Now()
		within, cancel := context.WithTimeout(ctx, pollTimeout)
		v, err := c.deps.Workers.Recalls(within, q.id, q.position)
		cancel()
		if err != nil {
			c.deps.Log.Debug("ask a worker which descriptors it wants back", "worker", string(q.id), "error", err)
			continue
		}
		c.applyRecalls(q.id, v, now)
		c.notify(v)
	}
}

// toPoll returns the workers to ask, and forgets those that have nothing out.
func (c *Cache) toPoll() []issuer {
	c.mu.Lock()
	defer c.mu.Unlock()
	var all []issuer
	now := time.Now()
	for id, k := range c.issuers {
		if k.files > 0 || len(c.listeners) > 0 && now.Sub(k.since) < forgetIssuer {
			all = append(all, *k)
		} else if !k.answers(now) {
			delete(c.issuers, id)
		}
	}
	return all
}

// applyRecalls acts on the answer to a poll that was sent at asked.
func (c *Cache) applyRecalls(id block.WorkerID, v blockio.Recalls, asked time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	k := c.issuers[id]
	if k == nil {
		return
	}
	k.position, k.answered, k.since, k.idle = v.Position, asked, asked, v.Idle
	if v.Idle == 0 {
		k.idle = blockio.AnyTime // of what comes from now on
		for _, f := range c.files {
			c.recall(f, k)
		}
	}
	for _, id := range v.Files {
		if f := c.files[id]; f != nil {
			c.recall(f, k)
		}
	}
	if v.Idle == 0 || len(v.Files) > 0 {
		c.rounds.Add(1) // descriptors in flight may be meant too
	}
}

// recall gives a descriptor of that worker back, at once if nobody uses it. The
// caller holds c.mu.
func (c *Cache) recall(f *sharedFile, k *issuer) {
	switch {
	case f.issuer != k:
	case f.users > 0:
		f.recalled.Store(true)
	default:
		c.forget(f)
	}
}

// closeIdle closes what nobody has used for as long as its worker allows.
func (c *Cache) closeIdle(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	least := blockio.AnyTime
	for _, k := range c.issuers {
		least = min(least, k.allowance(now))
	}
	for f := c.idle.prev; f != &c.idle && now.Sub(f.idleAt) >= least; {
		newer := f.prev
		if now.Sub(f.idleAt) >= f.issuer.allowance(now) {
			c.forget(f)
		}
		f = newer
	}
}

// RecallFunc is told which descriptors a worker wants back: all, or those of some files.
type RecallFunc func(all bool, files []block.FileID)

// OnRecall calls f with each recall, one at a time, until stop has returned. Meanwhile, workers
// are polled even if the cache has none of their descriptors: other processes may have some.
func (c *Cache) OnRecall(f RecallFunc) (stop func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.listeners[&f] = struct{}{}
	return func() {
		c.notifying.Lock()
		defer c.notifying.Unlock()
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.listeners, &f)
	}
}

// notify tells the listeners what a worker has recalled.
func (c *Cache) notify(v blockio.Recalls) {
	if v.Idle == 0 {
		v.Files = nil
	} else if len(v.Files) == 0 {
		return
	}
	c.notifying.Lock()
	defer c.notifying.Unlock()
	c.mu.Lock()
	listeners := slices.Collect(maps.Keys(c.listeners))
	c.mu.Unlock()
	for _, f := range listeners {
		(*f)(v.Idle == 0, v.Files)
	}
}
