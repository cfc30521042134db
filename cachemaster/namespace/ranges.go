package namespace

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/cachemaster/fsm"
)

// Listing a directory does not help a reader of one huge directory, or of many tiny ones. The
// prefix that such a reader looks up names below becomes an area, which is listed in key ranges: one
// recursive request for up to 1,000 files each (rangelist.go). This file keeps the accounts.
//
// Ranges are paid for with credit, in units of one lookup. A lookup that asks the under-store
// earns its price, one that a range saves earns double, and a walk over the tree earns what it has
// cost. So a reader of a few files in a huge bucket pays at most double.

const (
	// listPrice is how many HEAD requests cost as much as one LIST.
	listPrice = 12
	// gapPrice is the credit that it takes to list outside of known ranges, which needs two requests.
	gapPrice = 2 * listPrice
	// tinyDir is the mean number of files below which directories are not worth a listing each.
	tinyDir = 64
	// rangeBytes is about what the names of one range take in the metadata cache.
	rangeBytes = 512 << 10
	// maxAreas bounds the areas; the least recently used is forgotten.
	maxAreas = 256
)

// areas knows the areas of all mounts. mu guards all that it leads to.
type areas struct {
	maxRanges int // of one area
	hugeDir   int // files beyond which a directory is not listed for lookups

	mu      sync.Mutex
	byDir   *simplelru.LRU[statKey, *area]
	counted *simplelru.LRU[statKey, *tally] // lookups below prefixes that are in no area
}

// tally counts the lookups of one ttl.
type tally struct {
	lookups int
	until   time.Time
}

func (t *tally) add(now time.Time, ttl time.Duration) {
	if !now.Before(t.until) {
		*t = tally{until: now.Add(ttl)}
	}
	t.lookups++
}

// area is a directory whose tree is listed in ranges.
type area struct {
	dir         string
	recent      tally
	credit      int
	files, dirs int         // that its ranges have brought
	ranges      []*keyRange // by after; neighbors may overlap
	running     int         // listings under way
	offUntil    time.Time   // unless zero, ranges have failed or do not suit it
}

// keyRange is the paths in (after, last]. The cache was given all files among them.
type keyRange struct {
	after, last string // last is empty until the first listing has ended
	origin      origin
	until       time.Time // then it is to be listed again
	unused      int       // files that nobody has asked for

	began time.Time     // of the listing under way
	done  chan struct{} // closed at its end; nil if there is none
}

func newAreas(cfg Config) *areas {
	s := &areas{maxRanges: int(cfg.MetadataCacheBytes / rangeBytes), hugeDir: cfg.listAheadEntries()}
	// NewLRU fails for a size below one only.
	s.byDir, _ = simplelru.NewLRU[statKey, *area](maxAreas, nil)
	s.counted, _ = simplelru.NewLRU[statKey, *tally](maxCountedDirs, nil)
	return s
}

func (s *areas) forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byDir.Purge()
	s.counted.Purge()
}

// around returns the innermost area that a key is in, or nil. The lock is held.
func (s *areas) around(m fsm.Mount, key string, now time.Time) *area {
	for dir, more := key, s.byDir.Len() > 0; more; more = dir != "" {
		dir, _ = splitPath(dir)
		if a, ok := s.byDir.Get(keyOf(m, dir)); ok && (a.on() || now.Before(a.offUntil)) {
			return a
		}
	}
	return nil
}

func (a *area) on() bool { return a != nil && a.offUntil.IsZero() }

// busy reports whether enough names are being looked up that more will follow.
func (a *area) busy(now time.Time) bool {
	return a.recent.lookups >= listPrice && now.Before(a.recent.until)
}

// suits reports whether directories of that mean size are better listed in ranges.
func (s *areas) suits(files, dirs int) bool { return files < tinyDir*dirs || files >= s.hugeDir*dirs }

func (s *areas) earn(a *area, credit int) { a.credit = min(a.credit+credit, gapPrice*s.maxRanges) }

// lookedUp counts a lookup that the under-store has answered with a file or a directory.
func (s *areas) lookedUp(m fsm.Mount, rel string, price int, now time.Time, ttl time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.around(m, rel, now)
	if a.on() {
		a.recent.add(now, ttl)
		s.earn(a, price)
		return
	}
	var dirs []string // the innermost first
	var counts []*tally
	for dir := rel; dir != ""; {
		if dir, _ = splitPath(dir); a != nil && dir == a.dir {
			break
		}
		t, ok := s.counted.Get(keyOf(m, dir))
		if !ok {
			t = &tally{}
			s.counted.Add(keyOf(m, dir), t)
		}
		t.add(now, ttl)
		dirs, counts = append(dirs, dir), append(counts, t)
	}
	if len(counts) == 0 || counts[len(counts)-1].lookups < gapPrice {
		return
	}
	// The innermost prefix with half of the lookups becomes the area. Those above it keep a part of
	// their count, so that several areas side by side lead to one for their parent.
	i := slices.IndexFunc(counts, func(t *tally) bool { return t.lookups >= gapPrice/2 })
	s.byDir.Add(keyOf(m, dirs[i]), &area{dir: dirs[i], recent: *counts[i], credit: listPrice})
	s.counted.Remove(keyOf(m, dirs[i]))
	for _, t := range counts[i+1:] {
		t.lookups -= counts[i].lookups * 3 / 4
	}
}

// served counts an answer about rel, and returns the name under which its range is renewed; "" if it
// is in none. Only the first answer about a path saves its price.
func (s *areas) served(m fsm.Mount, rel string, first bool, price int, now time.Time, ttl time.Duration) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.around(m, rel, now)
	if !a.on() {
		return ""
	}
	r := a.before(rel)
	if r == nil || rel > r.last && r.done == nil {
		return ""
	}
	if first {
		r.unused--
		a.recent.add(now, ttl)
		s.earn(a, 2*price)
	}
	return a.dir + rangeMark + r.after
}

// rangeMark stands between the area and the start in the name of a range. No path has it.
const rangeMark = "\x00"

// walked enters the ranges of a whole tree that was listed into the cache.
func (s *areas) walked(m fsm.Mount, a *area) {
	if len(a.ranges) < 2 || len(a.ranges) > s.maxRanges || !s.suits(a.files, a.dirs) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.earn(a, listPrice*len(a.ranges))
	s.byDir.Add(keyOf(m, a.dir), a)
}

func (a *area) search(after string) (int, bool) {
	return slices.BinarySearchFunc(a.ranges, after, func(r *keyRange, key string) int { return strings.Compare(r.after, key) })
}

// before returns the last range that begins before a key, or nil.
func (a *area) before(key string) *keyRange {
	if i, _ := a.search(key); i > 0 {
		return a.ranges[i-1]
	}
	return nil
}

// insert adds a range that is yet to be listed; nil if it is there, or if the cache would have to
// evict names that are waiting for their reader. The lock is held.
func (s *areas) insert(a *area, after string, now time.Time) *keyRange {
	if len(a.ranges) >= s.maxRanges {
		a.ranges = slices.DeleteFunc(a.ranges, func(r *keyRange) bool {
			return r.done == nil && (!now.Before(r.until) || r.unused < namesPerList/2)
		})
	}
	i, there := a.search(after)
	if there || len(a.ranges) >= s.maxRanges {
		return nil
	}
	a.ranges = slices.Insert(a.ranges, i, &keyRange{after: after})
	return a.ranges[i]
}

// dropWithin forgets the ranges that r includes.
func (a *area) dropWithin(r *keyRange) {
	a.ranges = slices.DeleteFunc(a.ranges, func(o *keyRange) bool { return o.done == nil && o.after > r.after && o.last <= r.last })
}
