package namecache

import (
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/block"
	"millrace/client"
	"millrace/internal/changes"
)

const (
	// maxListings bounds the directories whose whole listing is remembered.
	maxListings = 4096
	// absentFor bounds how long a listing proves that a name is missing: files are added even
	// to under-stores whose files never change.
	absentFor = time.Minute
)

// Listing returns the cached listing of dir for read-ahead, even if that has expired. Its entries do
// not count as used.
func (c *Cache) Listing(dir string) client.Listing {
	l := c.whole.of(dir)
	if l == nil {
		return client.Listing{}
	}
	return client.Listing{Paths: l.paths, Complete: true, Entry: func(i int) *client.Entry {
		a, _ := c.Peek(l.paths[i])
		return a.Entry
	}}
}

// Creating calls mkdir, which creates dir. If that succeeds, the names in dir count as missing for
// as long as dir itself would have.
func (c *Cache) Creating(dir string, mkdir func() error) error {
	var until time.Time
	if a, known := c.Peek(dir); known && a.Entry == nil {
		until = a.Until
	} else if listed, ok := c.Absent(dir, time.Now()); ok {
		until = listed
	}
	l := c.whole.begin(dir)
	if err := mkdir(); err != nil {
		c.whole.forget(dir)
		return err
	}
	c.whole.end(l, until, l.asked.Add(absentFor))
	return nil
}

// Absent reports until when a name without an answer of its own is known not
// to exist, since a whole listing of its directory lacks it.
func (c *Cache) Absent(p string, now time.Time) (until time.Time, ok bool) {
	if block.Unlisted(path.Base(p)) {
		return time.Time{}, false
	}
	// The listing first: an answer that it brought is then either there or
	// was removed, which spoils the listing before.
	l := c.whole.of(path.Dir(p))
	if l == nil || l.spoilt.Load() || !now.Before(l.absence) || c.invalidated.Within(p, l.asked) {
		return time.Time{}, false
	}
	if _, hidden := l.hidden[p]; hidden {
		return time.Time{}, false
	}
	s := c.shard(p)
	s.mu.Lock()
	known := s.byPath[p] != nil
	s.mu.Unlock()
	return l.absence, !known && !l.spoilt.Load()
}

// listings are the directories whose whole listing is in the cache.
type listings struct {
	mu    sync.Mutex
	byDir map[string]*listing
}

// listing is one listing of a directory. It is spoilt when a name of the
// directory came or went beside it.
type listing struct {
	dir    string
	asked  time.Time
	spoilt atomic.Bool
	// Owned by the goroutine that lists until it is whole, constant from then on.
	relist  time.Time           // when it is to be asked for again, if that is before its entries end
	partial bool                // it may lack names, so it serves read-ahead only
	paths   []string            // in order
	hidden  map[string]struct{} // that are there, but cannot be listed; as paths

	// Guarded by listings.mu until it is whole, constant from then on.
	whole   bool
	met     []string  // names that were asked for before the listing came to them
	until   time.Time // it tells what is there
	absence time.Time // it tells what is not there
}

// add enters the next name. A listing that is spoilt is good for nothing.
func (x *listing) add(p string) {
	if x.spoilt.Load() {
		x.paths = nil
		return
	}
	x.paths = append(x.paths, p)
}

// hide enters a name that is there, but cannot be listed.
func (x *listing) hide(p string) {
	if x.hidden == nil {
		x.hidden = make(map[string]struct{})
	}
	x.hidden[p] = struct{}{}
}

// begin announces a listing whose entries will be put.
func (l *listings) begin(dir string) *listing {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.byDir) >= maxListings {
		for other := range l.byDir { // any
			l.spoil(other)
			break
		}
	}
	l.spoil(dir) // its readers would not learn of later evictions
	x := &listing{dir: dir, asked: time.Now()}
	l.byDir[dir] = x
	return x
}

// end says that all entries of a listing were put, and how long they are
// valid; the zero time, that it is not whole. absence bounds how long it tells
// what is not there.
func (l *listings) end(x *listing, until, absence time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byDir[x.dir] != x {
		return
	}
	if until.IsZero() || !x.hasMet() {
		l.spoil(x.dir)
		return
	}
	x.met = nil
	x.whole, x.until, x.absence = true, until, until
	if absence.Before(until) {
		x.absence = absence
	}
	if !x.relist.IsZero() && x.relist.Before(x.absence) {
		x.absence = x.relist
	}
}

// of returns the whole listing of a directory, nil if there is none.
func (l *listings) of(dir string) *listing {
	l.mu.Lock()
	defer l.mu.Unlock()
	if x := l.byDir[dir]; x != nil && x.whole {
		return x
	}
	return nil
}

// hasMet reports whether the listing came to all names that were asked for before.
func (x *listing) hasMet() bool {
	for _, p := range x.met {
		if _, ok := slices.BinarySearch(x.paths, p); !ok {
			return false // or the names came in another order, which costs a listing
		}
	}
	return true
}

// maxMet bounds the names that a listing has yet to come to.
const maxMet = 64

// met records a name that no listing has brought. That spoils a complete listing, while one in
// progress may still reach the name. A listing that predates an invalidation of the name is
// kept: it still proves that other names are missing, which saves a call for each new file.
func (l *listings) met(dir, p string, invalidated *changes.Timeline) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch x := l.byDir[dir]; {
	case x == nil || invalidated.Within(p, x.asked):
	case !x.whole && len(x.met) < maxMet:
		x.met = append(x.met, p)
	default:
		l.spoil(dir)
	}
}

// forget spoils the listing of a directory, also one that is under way.
func (l *listings) forget(dir string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.spoil(dir)
}

// spoil drops the listing of a directory, and marks it for its current readers. l.mu is held.
func (l *listings) spoil(dir string) {
	if x := l.byDir[dir]; x != nil {
		x.spoilt.Store(true)
		delete(l.byDir, dir)
	}
}
