package fuse

import (
	"path"
	"slices"
	"sync"
	"time"

	"millrace/block"
	"millrace/client"
	"millrace/fuse/internal/namecache"
)

const (
	// aheadRun is how many files of a directory must be opened in the order of
	// its listing for the next ones to be prepared: of files that are opened
	// in any order a few are always neighbors.
	aheadRun = 4
	// aheadSlack is by how many places several readers may be out of order.
	aheadSlack = 8
	// aheadLeast and aheadMost bound the files that are prepared at once.
	aheadLeast, aheadMost = 8, 64
	// aheadWaste is how many bytes may be fetched in vain for each one that was opened.
	aheadWaste = 2
	// sweepMost is how many files are prepared at most for each one of a directory
	// that is opened in any order, a batch of sweepLeast or more at a time. One that
	// is prepared in vain costs a tenth of an open.
	sweepMost, sweepLeast = 6, 8
	// slowOpen is how long an open must have waited for fetching others to be worth it.
	slowOpen = 10 * time.Millisecond
	// maxRuns bounds the directories that are followed.
	maxRuns = 4096
)

// openAhead has the client get the local files ready that are likely to be
// opened next, since a directory is opened in order. Many of them at once cost
// a fraction of what each costs by itself, and small ones are fetched in parallel.
// It hears of opens whose local file was not used before.
//
// Data loaders read all files of a directory in any order. So when several of it
// were opened, others that are cached are prepared too, a few for each open:
// who reads a sample pays little for them, who reads all is soon ahead. If such
// an open had to wait for the under-store, others are also fetched.
//
// Every fetch is paid from the directory's credit, which opens earn.
type openAhead struct {
	client  Client
	entries *namecache.Cache

	mu      sync.Mutex
	dirs    map[string]*openDir
	carried int64 // the credit of the last directory that was opened in order to its end
}

// openDir is how a directory is opened, by places in its listing.
type openDir struct {
	run    openRun
	credit int64 // bytes that may be fetched ahead

	opens   int // in any order
	swept   int // the place behind the cached files that were prepared for them
	fetched int // the place behind the files that were fetched for them
}

// openRun is a run of opens in order.
type openRun struct {
	length      int // opens
	first, next int // the places that were prepared; next is also behind those that were opened
	size        int // of what was prepared last
}

// prepared are the files that an open makes worth preparing.
type prepared struct{ next, cached, ifRoom []*client.Entry }

func newOpenAhead(c Client, entries *namecache.Cache) *openAhead {
	return &openAhead{client: c, entries: entries, dirs: make(map[string]*openDir)}
}

// note tells of an open that waited so long for its local file.
func (a *openAhead) note(p string, waited time.Duration) {
	dir := path.Dir(p)
	paths := a.entries.Names(dir)
	place, ok := slices.BinarySearch(paths, p)
	if !ok { // there is no listing, or it is older or in another order
		return
	}
	files := a.plan(dir, paths, place, waited >= slowOpen)
	if len(files.next) > 0 {
		a.client.PrepareDescriptors(files.next)
	}
	if len(files.cached) > 0 {
		a.client.PrepareCached(files.cached)
	}
	if c, ok := a.client.(speculator); ok && len(files.ifRoom) > 0 {
		c.PrepareIfRoom(files.ifRoom)
	}
}

// plan enters the open of one place of a directory.
func (a *openAhead) plan(dir string, paths []string, place int, slow bool) (files prepared) {
	size := fetchCost(a.entries.Openable(paths[place], time.Now()))
	a.mu.Lock()
	defer a.mu.Unlock()
	d := a.dir(dir, place)
	d.credit += aheadWaste * size
	if place < d.fetched || d.run.size > 0 && place >= d.run.first && place < d.run.next {
		d.credit += size // it was not fetched in vain
	}
	if n := d.run.follow(place); n > 0 {
		files.next, d.run.next = a.pick(paths, d.run.next, d.run.next+n, &d.credit)
	}
	if d.run.length >= aheadRun && place == len(paths)-1 {
		a.carried, d.credit = d.credit, 0
	}
	if len(files.next) > 0 {
		return files
	}
	from, end := d.sweep(len(paths))
	files.cached, _ = a.pick(paths, from, end, nil)
	if slow && d.opens >= aheadRun && d.run.length < aheadRun {
		files.ifRoom, d.fetched = a.pick(paths, d.fetched, d.fetched+aheadMost, &d.credit)
	}
	return files
}

// dir returns the state of a directory of which place is opened. A reader that has gone through
// another in order, and begins this one at its start, is taken to go on. The lock is held.
func (a *openAhead) dir(name string, place int) *openDir {
	d := a.dirs[name]
	if d != nil {
		return d
	}
	if len(a.dirs) >= maxRuns {
		for other := range a.dirs { // any
			delete(a.dirs, other)
			break
		}
	}
	d = &openDir{}
	if place == 0 && a.carried > 0 {
		d.run, d.credit, a.carried = openRun{length: aheadRun, first: 1, size: aheadMost}, a.carried, 0
	}
	a.dirs[name] = d
	return d
}

// pick returns the files at those places of a listing whose tickets can be used, as far as
// credit pays for fetching them unless it is nil, and the place where it stopped.
func (a *openAhead) pick(paths []string, from, end int, credit *int64) (list []*client.Entry, next int) {
	now := time.Now()
	for next = from; next < min(end, len(paths)); next++ {
		e := a.entries.Openable(paths[next], now)
		if e == nil {
			continue
		}
		if credit != nil {
			if *credit < fetchCost(e) {
				return list, next
			}
			*credit -= fetchCost(e)
		}
		list = append(list, e)
	}
	return list, next
}

// fetchCost returns how many bytes are fetched to prepare a file that is not cached.
func fetchCost(e *client.Entry) int64 {
	if e == nil || e.Size > block.PageSize {
		return 0
	}
	return e.Size
}

// sweep returns which places of a directory of length files are to be prepared
// since one more was opened, whichever it was.
func (d *openDir) sweep(length int) (from, end int) {
	if d.opens++; d.opens > length { // another time
		d.opens, d.swept, d.fetched, d.credit = 1, 0, 0, 0
	}
	// The more were opened, the more likely it is that all will be.
	end = min(d.opens*(d.opens-2)/2, sweepMost*d.opens, length, d.swept+aheadMost)
	if from = d.swept; end-from < sweepLeast && end < length {
		return 0, 0
	}
	d.swept = max(end, from)
	return from, d.swept
}

// follow enters the open of a place, and returns how many from next on are to be prepared.
func (r *openRun) follow(place int) int {
	if place < r.next-2*r.size-aheadSlack || place > r.next+aheadSlack {
		*r = openRun{}
	}
	r.length++
	r.next = max(r.next, place+1)
	if r.length < aheadRun || r.size > 0 && r.next-place > r.size/2+1 { // there is enough
		return 0
	}
	if r.size == 0 {
		r.first = r.next
	}
	r.size = min(max(2*r.size, aheadLeast), aheadMost)
	return r.size
}
