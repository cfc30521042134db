package fuse

import (
	"path"
	"slices"
	"sync"
	"time"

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
	// sweepMost is how many files are prepared at most for each one of a directory
	// that is opened in any order, a batch of sweepLeast or more at a time. One that
	// is prepared in vain costs a tenth of an open.
	sweepMost, sweepLeast = 6, 8
	// maxRuns bounds the directories that are followed.
	maxRuns = 4096
)

// openAhead has the client get the local files ready that are likely to be
// opened next, since a directory is opened in order. Many of them at once cost
// a fraction of what each costs by itself. It hears of opens whose local file was
// not used before.
//
// Data loaders read all files of a directory in any order. So when several of it
// were opened, others that are cached are prepared too, a few for each open:
// who reads a sample pays little for them, who reads all is soon ahead.
type openAhead struct {
	client  Client
	entries *namecache.Cache

	mu   sync.Mutex
	runs map[string]*openRun // by directory
}

// openRun is how a directory is opened, by places in its listing.
type openRun struct {
	length int // opens in order
	next   int // the place behind what was opened or prepared
	size   int // of what was prepared last

	opens int // in any order
	swept int // the place behind what was prepared for them
}

func newOpenAhead(c Client, entries *namecache.Cache) *openAhead {
	return &openAhead{client: c, entries: entries, runs: make(map[string]*openRun)}
}

// note tells of an open.
func (a *openAhead) note(p string) {
	dir := path.Dir(p)
	paths := a.entries.Names(dir)
	place, ok := slices.BinarySearch(paths, p)
	if !ok { // there is no listing, or it is older or in another order
		return
	}
	if from, end := a.follow(dir, place); from < end {
		if list := a.known(paths, from, end); len(list) > 0 {
			a.client.PrepareDescriptors(list)
		}
		return
	}
	if from, end := a.sweep(dir, len(paths)); from < end {
		if list := a.known(paths, from, end); len(list) > 0 {
			a.client.PrepareCached(list)
		}
	}
}

// known returns the files at those places of a listing whose tickets can be used.
func (a *openAhead) known(paths []string, from, end int) []*client.Entry {
	end = min(end, len(paths))
	if from >= end {
		return nil
	}
	now := time.Now()
	list := make([]*client.Entry, 0, end-from)
	for _, p := range paths[from:end] {
		if e := a.entries.Openable(p, now); e != nil {
			list = append(list, e)
		}
	}
	return list
}

// sweep returns which places of a directory of length files are to be prepared
// since one more was opened, whichever it was. follow was called for it.
func (a *openAhead) sweep(dir string, length int) (from, end int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	r := a.runs[dir]
	if r == nil {
		return 0, 0
	}
	if r.opens++; r.opens > length { // another time
		r.opens, r.swept = 1, 0
	}
	// The more were opened, the more likely it is that all will be.
	end = min(r.opens*(r.opens-2)/2, sweepMost*r.opens, length, r.swept+aheadMost)
	if from = r.swept; end-from < sweepLeast && end < length {
		return 0, 0
	}
	r.swept = max(end, from)
	return from, r.swept
}

// follow returns which places of a directory are to be prepared when one is
// opened.
func (a *openAhead) follow(dir string, place int) (from, end int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	r := a.runs[dir]
	if r == nil {
		if len(a.runs) >= maxRuns {
			for other := range a.runs { // any
				delete(a.runs, other)
				break
			}
		}
		r = &openRun{}
		a.runs[dir] = r
	}
	if place < r.next-2*r.size-aheadSlack || place > r.next+aheadSlack {
		*r = openRun{opens: r.opens, swept: r.swept}
	}
	r.length++
	switch {
	case r.length < aheadRun:
		r.next = max(r.next, place+1)
		return 0, 0
	case r.next-place > r.size/2+1: // there is enough
		return 0, 0
	}
	r.size = min(max(2*r.size, aheadLeast), aheadMost)
	from = max(r.next, place+1)
	r.next = from + r.size
	return from, r.next
}
