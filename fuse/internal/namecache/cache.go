// Package namecache is the mount's cache of metadata: what the masters said about paths, and the
// listings of whole directories. It asks the masters for what it lacks. The kernel drops its own
// cache of names under memory pressure, and a call to a master costs more than all the rest of
// opening a small file.
//
// Invariants:
//   - It is bounded in bytes, and a scan does not evict the names that are used repeatedly.
//   - Of two answers about a path, the one that was requested later wins.
//   - An invalidation outdates all answers that were requested before it, even those that have not
//     arrived yet.
//   - Expired answers stay until they are evicted, and serve while no master answers.
//   - A listing proves that a name is missing only while all its names are in the cache.
package namecache

import (
	"context"
	"iter"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"millrace/client"
	"millrace/fuse/internal/packtime"
	"millrace/internal/changes"
	"millrace/internal/siblings"
)

const (
	cacheShards = 32 // a power of two
	// answerOverhead is what an answer costs beside its texts, in bytes, its
	// place in the map included.
	answerOverhead = 224
	// hotShare is how much of the cache the answers may fill that were used
	// more than once, so that a listing of a million names, and a look at each
	// of them, does not drive out what programs work with.
	hotShare = 0.8
	// ownValidity bounds OwnUntil.
	ownValidity = time.Second
)

// Answer is what the masters said about a path.
type Answer struct {
	Entry *client.Entry // nil: nothing is there
	Asked time.Time     // when the request was sent
	Until time.Time     // when it expires; zero: it must not be reused
}

// Fresh reports whether the answer has not expired.
func (a *Answer) Fresh(now time.Time) bool { return now.Before(a.Until) }

// Source is where the answers come from.
type Source interface {
	Stat(ctx context.Context, path string, o client.StatOptions) (*client.Entry, error)
	List(ctx context.Context, path string, o client.ListOptions) iter.Seq2[*client.Entry, error]
}

// Cache holds answers by path. It is safe for concurrent use.
type Cache struct {
	source     Source
	background func(func(context.Context))

	epoch        packtime.Epoch
	shards       [cacheShards]cacheShard
	whole        listings
	invalidated  *changes.Timeline
	invalidating sync.Mutex // held to add to invalidated
	siblings     *siblings.Counter
	silentUntil  atomic.Int64 // the Moment until which the masters count as silent
}

// cacheShard holds the answers about the paths of one hash. New answers are
// cold; those that are asked for a second time become hot. Cold ones are
// evicted first.
type cacheShard struct {
	mu     sync.Mutex
	byPath map[string]*cached
	hot    queue
	cold   queue
	limit  int // bytes
	_      [32]byte
}

type cached struct {
	packed
	cost       int32
	used       bool // since it became cold
	hot        bool // in the queue of those
	prev, next *cached
}

// queue is a list of answers with the newest first; among hot ones, the most recently used.
type queue struct {
	ends  cached // next is the first, prev the last
	bytes int
}

func (q *queue) init() { q.ends.next, q.ends.prev = &q.ends, &q.ends }

func (q *queue) push(c *cached) {
	c.prev, c.next = &q.ends, q.ends.next
	c.prev.next, c.next.prev = c, c
	q.bytes += int(c.cost)
}

func (q *queue) remove(c *cached) {
	c.prev.next, c.next.prev = c.next, c.prev
	c.prev, c.next = nil, nil
	q.bytes -= int(c.cost)
}

// queue returns the queue that an answer is in. The shard's lock is held.
func (s *cacheShard) queue(c *cached) *queue {
	if c.hot {
		return &s.hot
	}
	return &s.cold
}

func (q *queue) last() *cached {
	if q.ends.prev == &q.ends {
		return nil
	}
	return q.ends.prev
}

// New returns a cache of at most limit bytes. background runs a function in a goroutine.
func New(limit int64, source Source, background func(func(context.Context))) *Cache {
	c := &Cache{
		source: source, background: background, epoch: packtime.NewEpoch(),
		whole: listings{byDir: make(map[string]*listing)}, invalidated: changes.NewTimeline(), siblings: siblings.New(),
	}
	for i := range c.shards {
		s := &c.shards[i]
		s.byPath, s.limit = make(map[string]*cached), int(limit/cacheShards)
		s.hot.init()
		s.cold.init()
	}
	return c
}

func (c *Cache) shard(p string) *cacheShard {
	return &c.shards[xxhash.Sum64String(p)%cacheShards]
}

// Get returns the newest answer about a path, even an expired or outdated one; ok is false
// if there is none.
func (c *Cache) Get(p string) (a Answer, ok bool) {
	s := c.shard(p)
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.use(p)
	if x == nil {
		return Answer{}, false
	}
	return c.unpack(&x.packed), true
}

// Glance is Get without an allocation. It returns only a valid answer, and no ticket. absent
// says that nothing is at the path.
func (c *Cache) Glance(p string, now time.Time) (e client.Entry, asked, until time.Time, absent, ok bool) {
	s := c.shard(p)
	s.mu.Lock()
	defer s.mu.Unlock()
	if x := s.byPath[p]; x == nil || !now.Before(c.epoch.Time(x.until)) || c.Outdated(p, x.kind == packedDir, c.epoch.Time(x.asked)) {
		return e, asked, until, false, false // Get tells the rest
	}
	x := s.use(p)
	if absent = x.kind == packedAbsent; !absent {
		e = c.entry(&x.packed)
	}
	return e, c.epoch.Time(x.asked), c.epoch.Time(x.until), absent, true
}

// use returns the answer about a path, for a use of it that makes it hot if it
// is not the first; nil if there is none. The shard's lock is held.
func (s *cacheShard) use(p string) *cached {
	x := s.byPath[p]
	if x == nil || !x.used {
		if x != nil {
			x.used = true // it stays where it is: a scan looks at each name once
		}
		return x
	}
	s.queue(x).remove(x)
	x.hot = true
	s.hot.push(x)
	for float64(s.hot.bytes) > hotShare*float64(s.limit) {
		old := s.hot.last()
		s.hot.remove(old)
		old.hot, old.used = false, false
		s.cold.push(old)
	}
	return x
}

// Peek is Get for scans: it does not count as a use.
func (c *Cache) Peek(p string) (a Answer, ok bool) {
	s := c.shard(p)
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.byPath[p]
	if x == nil {
		return Answer{}, false
	}
	return c.unpack(&x.packed), true
}

// Put enters an answer about e's path, unless there is a newer one.
func (c *Cache) Put(e *client.Entry, asked time.Time) { c.put(e, asked, nil) }

// put is Put for an entry that came with the listing by, which may be nil.
func (c *Cache) put(e *client.Entry, asked time.Time, by *listing) {
	c.enter(e.Path, Answer{Entry: e, Asked: asked, Until: e.ValidUntil}, by)
	if by != nil {
		by.add(e.Path)
	}
}

// PutAbsent enters the answer that nothing is at a path.
func (c *Cache) PutAbsent(p string, asked, until time.Time) {
	c.enter(p, Answer{Asked: asked, Until: until}, nil)
}

func (c *Cache) enter(p string, a Answer, by *listing) {
	next := c.pack(p, &a)
	s := c.shard(p)
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.byPath[p]
	if x != nil && x.asked > next.asked {
		return
	}
	if next.kind != packedAbsent && by == nil && (x == nil || x.kind == packedAbsent) {
		c.whole.met(path.Dir(p), p, c.invalidated)
	}
	if x == nil {
		x = &cached{}
		s.byPath[next.path] = x
	} else {
		// An answer without a ticket must not take the ticket away.
		if !next.hasTicket() && x.hasTicket() && next.fileID == x.fileID {
			next.takeTicket(&x.packed)
		}
		next.path = x.path // the same text, which the map holds too
		s.queue(x).remove(x)
	}
	x.packed, x.cost = next, int32(answerOverhead+next.texts())
	s.queue(x).push(x)
	s.evict(c)
}

// evict frees space in a shard. The shard's lock is held.
func (s *cacheShard) evict(c *Cache) {
	for s.hot.bytes+s.cold.bytes > s.limit {
		oldest := s.cold.last()
		if oldest == nil {
			oldest = s.hot.last()
		}
		s.remove(c, oldest)
	}
}

// remove takes an answer out, after spoiling its directory's listing. The shard's lock is held.
func (s *cacheShard) remove(c *Cache, x *cached) {
	if x.kind != packedAbsent {
		c.whole.forget(path.Dir(x.path))
	}
	s.queue(x).remove(x)
	delete(s.byPath, x.path)
}

// Drop forgets what is known about a path.
func (c *Cache) Drop(p string) {
	s := c.shard(p)
	s.mu.Lock()
	defer s.mu.Unlock()
	if x := s.byPath[p]; x != nil {
		s.remove(c, x)
	}
}

// Bytes returns about how much memory the answers take.
func (c *Cache) Bytes() int {
	n := 0
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		n += s.hot.bytes + s.cold.bytes
		s.mu.Unlock()
	}
	return n
}

// Len returns the number of answers.
func (c *Cache) Len() int {
	n := 0
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		n += len(s.byPath)
		s.mu.Unlock()
	}
	return n
}

// Invalidate outdates the answers that were requested until now about paths, and about all at or
// below trees. Like expired ones, they stay in the cache.
func (c *Cache) Invalidate(paths, trees []string) {
	c.invalidating.Lock()
	defer c.invalidating.Unlock()
	c.invalidated.Add(paths, trees)
}

// Learn enters the result of a change that the mount has made, in place of all answers that were
// requested until now. If the path was invalidated during the change, another host may have made a
// later one: then the entry is outdated from the start.
func (c *Cache) Learn(e *client.Entry) { c.Put(e, c.supersede(e.Path, e.Dir, e.Asked)) }

// LearnAbsent is Learn for a name that a change of a tree has removed, which began at a time.
func (c *Cache) LearnAbsent(p string, began time.Time) {
	c.PutAbsent(p, c.supersede(p, false, began), c.OwnUntil(p))
}

// supersede outdates the answers about p, and returns when the result of a change counts as requested.
func (c *Cache) supersede(p string, dir bool, began time.Time) time.Time {
	c.invalidating.Lock()
	defer c.invalidating.Unlock()
	overtaken := c.Outdated(p, dir, began)
	if c.invalidated.Add([]string{p}, nil); overtaken {
		return began
	}
	return time.Now()
}

// OwnUntil returns the validity of what a change of a tree has left at p, which the masters do not
// say. It is brief, since the change's own invalidation follows, and no longer than its directory's.
func (c *Cache) OwnUntil(p string) time.Time {
	dir, _ := c.Peek(path.Dir(p))
	if soon := time.Now().Add(ownValidity); soon.Before(dir.Until) {
		return soon
	}
	return dir.Until
}

// Outdated reports whether a path was invalidated after it was asked about. dir says that the
// answer was a directory, which stays one while its files come and go.
func (c *Cache) Outdated(p string, dir bool, asked time.Time) bool {
	if dir {
		return c.invalidated.At(p, asked)
	}
	return c.invalidated.Within(p, asked)
}

// Overtaken is Outdated for an Answer.
func (c *Cache) Overtaken(p string, a *Answer) bool {
	return c.Outdated(p, a.Entry != nil && a.Entry.Dir, a.Asked)
}
