// Package siblings decides when to list a directory whose names are looked up one by one.
//
// Programs that know the names of their files open them without a listing, at the cost of one
// request to a master each. A listing returns a name and its ticket for a thirtieth of that. So
// after a few lookups in one directory it is listed in the background: a small part at first,
// in case no more follow, and more as they do.
package siblings

import (
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// listAhead says after how many lookups in a directory how many of its names are listed.
//
//nolint:gochecknoglobals // a table
var listAhead = [...]struct{ lookups, names int }{{3, 256}, {16, 4096}, {256, 64 << 10}}

const (
	// lookupWindow is for how long lookups are counted together.
	lookupWindow = time.Minute
	// maxDirs bounds the directories whose lookups are counted: 200 bytes and a path each.
	maxDirs = 8192
	// maxAhead bounds the background listings in flight.
	maxAhead = 16
)

// Counter counts lookups by directory. It is safe for concurrent use.
type Counter struct {
	mu    sync.Mutex
	dirs  *simplelru.LRU[string, *dirState]
	ahead int // listings under way
}

// dirState is what is remembered of a directory.
type dirState struct {
	until   time.Time // then all of this is forgotten
	lookups int
	level   int  // of listAhead that comes next
	listing bool // one is under way
}

// New returns a Counter that has counted nothing.
func New() *Counter {
	// NewLRU fails for a size below one only.
	dirs, _ := simplelru.NewLRU[string, *dirState](maxDirs, nil)
	return &Counter{dirs: dirs}
}

// Look counts a lookup in dir, and returns how many of its names are to be listed now; 0 for
// none. Otherwise Listed must follow.
func (s *Counter) Look(dir string, now time.Time) (names int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d, ok := s.dirs.Get(dir)
	if !ok || !d.listing && !now.Before(d.until) {
		d = &dirState{until: now.Add(lookupWindow)}
		s.dirs.Add(dir, d)
	}
	d.lookups++
	if d.listing || s.ahead == maxAhead || d.level == len(listAhead) || d.lookups < listAhead[d.level].lookups {
		return 0
	}
	names = listAhead[d.level].names
	d.level++
	d.listing = true
	s.ahead++
	return names
}

// Listed says that the listing which Look asked for is over. One that was futile is not
// followed by another.
func (s *Counter) Listed(dir string, futile bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ahead--
	if d, ok := s.dirs.Peek(dir); ok {
		d.listing = false
		if futile {
			d.level = len(listAhead)
		}
	}
}
