// Package shortcircuit lets a client read the cached files of its own host directly, through
// descriptors that the workers hand out.
//
// A Cache shares the descriptors of fully cached files among all their readers, and keeps
// unused ones for the next reader. It reports their use to the workers, and polls the workers
// for recalls. A File is the state of one open file: the descriptor that its reads use, or a
// partial descriptor of a file that the worker is still fetching.
//
// Invariants:
//   - A read never waits for a descriptor, and a descriptor that is out needs no worker.
//   - Descriptors, partial descriptors and requests for either never exceed the limit, unless they are inherited.
//   - A descriptor that fails a read is not used again.
//   - A recalled descriptor is closed when its last user leaves. If a worker stops
//     answering, its unused descriptors are closed within seconds.
package shortcircuit

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
)

const (
	// askTimeout bounds a request for a descriptor, which is only an optimization.
	askTimeout = time.Second
	// A refusal is remembered for askAgain if the file may soon be cached, and for
	// askAgainLate if the worker does not hand it out.
	askAgain     = time.Second
	askAgainLate = 15 * time.Second
	maxRefusals  = 4096
	// maxTouched bounds the files of one report of uses; further ones are left out.
	maxTouched = 8192
)

// Remote is one version of a file at the workers. route.Reader describes the methods.
type Remote interface {
	ID() block.FileID
	Size() int64
	Ticket() *block.Ticket
	ServedBy() block.WorkerID
	NotLocal() error
	LocalOwner(ctx context.Context) (block.WorkerID, error)
	Descriptor(ctx context.Context, until time.Time, o blockio.DescriptorOptions) (block.WorkerID, blockio.Passed)
	PartialDescriptor(ctx context.Context, id block.WorkerID) (file *os.File, base int64, mark uint64, err error)
}

// Workers are the workers of this host. route.Router describes the methods.
type Workers interface {
	Descriptors(ctx context.Context, id block.WorkerID, tickets []*block.Ticket, p blockio.Priority) ([]blockio.Passed, bool)
	Touch(ctx context.Context, id block.WorkerID, touches []blockio.Touch) error
	Recalls(ctx context.Context, id block.WorkerID, since uint64) (blockio.Recalls, error)
}

// Deps is what a Cache needs of its client.
type Deps struct {
	Workers Workers
	// Background runs a function in a goroutine of the client, or reports false.
	Background func(func(context.Context)) bool
	Log        *slog.Logger
}

// Cache holds the descriptors that workers of this host have handed out. It is safe for
// concurrent use.
type Cache struct {
	limit    int
	deps     Deps
	began    time.Time
	bytes    atomic.Int64 // read through descriptors
	refusals *lru.Cache[block.FileID, refusal]

	rounds atomic.Int64  // counts the answers of workers that recalled something
	loads  atomic.Int64  // counts the load jobs that were seen to end
	wake   chan struct{} // there is a new worker to poll

	mu        sync.Mutex
	issuers   map[block.WorkerID]*issuer
	files     map[block.FileID]*sharedFile
	idle      sharedFile // sentinel of the unused ones: next is the newest, prev the oldest
	idleBytes int64      // the lengths of their files
	reserved  int        // places taken by requests in flight and by partials
	partials  map[*Partial]*File
	touches   map[block.FileID]touched
	closed    bool

	listeners map[*RecallFunc]struct{}
	notifying sync.Mutex // held while listeners are called; taken before mu
}

// sharedFile is one descriptor, or the request for it.
type sharedFile struct {
	cache  *Cache
	id     block.FileID
	worker block.WorkerID // that handed it out
	// An os.File, not a bare number: a read that races with Close must not read from a
	// number that belongs to another file by then.
	file     *os.File
	base     int64
	length   int64
	round    int64       // Cache.rounds before the worker was asked
	loads    int64       // Cache.loads then
	came     time.Time   // from the worker
	recalled atomic.Bool // it is not kept when its last user leaves

	inherited bool // see File.Inherit; it counts as reserved

	// Guarded by Cache.mu.
	issuer     *issuer // once it is in Cache.files
	used       bool    // ever
	users      int
	gone       bool        // no longer in Cache.files: its last user closes it
	prev, next *sharedFile // in Cache.idle; nil while it is used
	idleAt     time.Time
}

// refusal is why a file recently had no descriptor.
type refusal struct {
	err   error
	until time.Time
	loads int64 // Cache.loads before the worker was asked
}

type touched struct {
	worker block.WorkerID
	count  uint32
}

// New returns a cache of at most limit descriptors. 0 turns short-circuit reads off.
func New(limit int, deps Deps) *Cache {
	refusals, _ := lru.New[block.FileID, refusal](maxRefusals) // fails only for a size below one
	c := &Cache{
		limit: limit, deps: deps, began: time.Now(), refusals: refusals, wake: make(chan struct{}, 1),
		issuers: make(map[block.WorkerID]*issuer), files: make(map[block.FileID]*sharedFile),
		partials: make(map[*Partial]*File), touches: make(map[block.FileID]touched),
		listeners: make(map[*RecallFunc]struct{}),
	}
	c.idle.prev, c.idle.next = &c.idle, &c.idle
	return c
}

// Close closes the unused descriptors. The others are closed by their last users.
func (c *Cache) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	for _, f := range c.files {
		c.forget(f)
	}
}

// BytesRead returns how many bytes were read through descriptors.
func (c *Cache) BytesRead() int64 { return c.bytes.Load() }

// LoadEnded says that a load job has ended, so files that were not cached may be now.
func (c *Cache) LoadEnded() { c.loads.Add(1) }

// Free returns how many more descriptors fit without closing one.
func (c *Cache) Free() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return max(c.limit-len(c.files)-c.reserved, 0)
}

// Trim closes the least recently used descriptors until the unused ones hold at most so many bytes.
func (c *Cache) Trim(bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.idleBytes > bytes {
		c.forget(c.idle.prev)
	}
}

// Has reports whether the cache has the descriptor of a file. That does not count as a use.
func (c *Cache) Has(id block.FileID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.find(id) != nil
}

// Lookup returns the descriptor of a file if the cache has it. It asks no worker.
func (c *Cache) Lookup(id block.FileID) (Handle, bool) {
	if c.limit == 0 {
		return Handle{}, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if f := c.find(id); f != nil {
		return c.use(f), true
	}
	return Handle{}, false
}

// get returns the descriptor of a file, from the cache or from a worker.
func (c *Cache) get(ctx context.Context, r Remote, o blockio.DescriptorOptions) (Handle, error) {
	h, f, err := c.useOrReserve(r)
	if f == nil {
		return h, err
	}
	err = f.accept(r.Descriptor(ctx, time.Now().Add(askTimeout), o))
	return c.answered(f, err, ctx.Err() == nil)
}

// useOrReserve returns a descriptor that is there, or a request that the caller must end with
// answered, or why there will be neither.
func (c *Cache) useOrReserve(r Remote) (h Handle, request *sharedFile, err error) {
	if c.limit == 0 {
		return h, nil, errs.E(errs.Unsupported, "", "", errors.New("short-circuit reads are off"))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if f := c.find(r.ID()); f != nil {
		return c.use(f), nil, nil
	}
	request, err = c.reserve(r)
	return h, request, err
}

// reserve takes a place for a request, unless it would be refused. The caller
// holds c.mu.
func (c *Cache) reserve(r Remote) (*sharedFile, error) {
	if c.closed {
		return nil, errs.E(errs.Canceled, "", "", errors.New("the client is closed"))
	}
	if err := r.NotLocal(); err != nil {
		return nil, err
	}
	if err := c.refused(r.ID()); err != nil {
		return nil, err
	}
	if !c.makeRoom() {
		return nil, errs.E(errs.Unsupported, "", "", fmt.Errorf("all %d descriptors are in use", c.limit))
	}
	c.reserved++
	return &sharedFile{cache: c, id: r.ID(), length: r.Size(), round: c.rounds.Load(), loads: c.loads.Load()}, nil
}

// accept fills a worker's answer into a request, and returns its error.
func (f *sharedFile) accept(worker block.WorkerID, p blockio.Passed) error {
	f.worker, f.file, f.base = worker, p.File, p.Base
	return p.Err
}

// find returns the descriptor of a file, unless it is too old to be trusted. The caller
// holds c.mu.
func (c *Cache) find(id block.FileID) *sharedFile {
	f := c.files[id]
	if f != nil && f.users == 0 && !f.issuer.holds(f, time.Now()) {
		c.forget(f)
		return nil
	}
	return f
}

// refused returns why a file recently had no descriptor; nil if it is worth asking again. It
// does not take c.mu.
func (c *Cache) refused(id block.FileID) error {
	r, ok := c.refusals.Get(id)
	if !ok || !time.Now().Before(r.until) || r.loads != c.loads.Load() && errors.Is(r.err, errs.NotCached) {
		return nil
	}
	return r.err
}

// makeRoom closes the least recently used descriptors until one more fits. It reports false
// if all are in use. The caller holds c.mu.
func (c *Cache) makeRoom() bool {
	for len(c.files)+c.reserved >= c.limit {
		oldest := c.idle.prev
		if oldest == &c.idle {
			return false
		}
		c.forget(oldest)
	}
	return true
}

// use adds a user. The caller holds c.mu.
func (c *Cache) use(f *sharedFile) Handle {
	f.leaveIdle()
	f.users++
	c.touch(f)
	h := Handle{shared: f, fresh: !f.used}
	f.used = true
	return h
}

// touch notes one use. The caller holds c.mu.
func (c *Cache) touch(f *sharedFile) {
	if t, ok := c.touches[f.id]; ok || len(c.touches) < maxTouched {
		c.touches[f.id] = touched{f.worker, t.count + 1}
	}
}

// answered ends a request and uses its descriptor. With remember, an error is kept as a
// refusal.
func (c *Cache) answered(f *sharedFile, err error, remember bool) (Handle, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f, err = c.endRequest(f, err, remember)
	if err != nil {
		return Handle{}, err
	}
	return c.use(f), nil
}

// prepared ends a request for which nobody waits. That such a file was not ready in time is
// no reason to refuse a later reader.
func (c *Cache) prepared(f *sharedFile, err error, remember bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f, err = c.endRequest(f, err, remember && !errors.Is(err, errs.NotCached) && !errors.Is(err, errs.Timeout))
	switch {
	case err != nil || f.users > 0 || f.next != nil:
	case f.gone:
		_ = f.file.Close() // was only opened
	default:
		c.makeIdle(f)
	}
}

// endRequest enters a worker's answer. It returns the file's descriptor, which is another one
// if that came first. The caller holds c.mu.
func (c *Cache) endRequest(f *sharedFile, err error, remember bool) (*sharedFile, error) {
	c.reserved--
	if err != nil {
		if remember {
			wait := askAgain
			if errors.Is(err, errs.Unsupported) {
				wait = askAgainLate
			}
			c.refusals.Add(f.id, refusal{err, time.Now().Add(wait), f.loads})
		}
		return nil, err
	}
	c.refusals.Remove(f.id)
	if other := c.files[f.id]; other != nil {
		_ = f.file.Close() // was only opened
		return other, nil
	}
	f.came = time.Now()
	f.recalled.Store(f.round != c.rounds.Load()) // a recall that came meanwhile may have meant it
	if c.closed {
		f.gone = true
	} else {
		c.files[f.id] = f
		f.issuer = c.issuerOf(f.worker)
		f.issuer.files++
	}
	return f, nil
}

// release takes a user away.
func (c *Cache) release(f *sharedFile) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	f.users--
	switch {
	case f.users > 0:
		return nil
	case f.inherited:
		c.reserved--
		return f.file.Close()
	case f.gone:
		return f.file.Close()
	}
	c.makeIdle(f)
	return nil
}

// makeIdle keeps f for its next user, unless it was recalled. The caller holds c.mu.
func (c *Cache) makeIdle(f *sharedFile) {
	if f.recalled.Load() {
		c.forget(f)
		return
	}
	f.idleAt = time.Now()
	c.idleBytes += f.length
	f.prev, f.next = &c.idle, c.idle.next
	f.prev.next, f.next.prev = f, f
}

// leaveIdle takes f out of the unused ones. The caller holds Cache.mu.
func (f *sharedFile) leaveIdle() {
	if f.next != nil {
		f.prev.next, f.next.prev = f.next, f.prev
		f.prev, f.next = nil, nil
		f.cache.idleBytes -= f.length
	}
}

// forget removes f from the cache, and closes it if nobody uses it. The caller holds c.mu.
func (c *Cache) forget(f *sharedFile) {
	if f.gone {
		return
	}
	f.gone = true
	delete(c.files, f.id)
	f.issuer.files--
	f.leaveIdle()
	if f.users == 0 {
		_ = f.file.Close() // was only read
	}
}

// broken takes a descriptor out of use after a failed read.
func (c *Cache) broken(h Handle, err error) {
	c.deps.Log.Warn("a cached file cannot be read on this host: its worker is asked instead", "file", h.shared.id.String(), "error", err)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forget(h.shared)
	c.refusals.Add(h.shared.id, refusal{err: errs.E(errs.Unavailable, "", "", err), until: time.Now().Add(askAgainLate)})
}
