package invalidation

import (
	"path"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/internal/changes"
)

const (
	// maxHolds bounds the holds of single directories, which take about 100 bytes each.
	maxHolds = 256 << 10
	// maxNewDirs bounds the new directories that are remembered.
	maxNewDirs = 32 << 10
	// holdStep is how much longer a hold lasts than it must, so that most requests only read it.
	holdStep = 5 * time.Second
	// sweepPause is the least time between two sweeps of expired holds.
	sweepPause = 10 * time.Second
)

// Scope says which names an answer about a path covers.
type Scope uint8

// The scopes.
const (
	Name     Scope = iota // the path itself
	Children              // also the names in it
	Tree                  // also all names below it
	// partOfTree is what a holder of any name below a directory has of that directory.
	partOfTree
)

// holders knows by directory which subscribers may have cached answers. It may name too many, but
// never too few: paths and IDs are hashed, and when it is full a subscriber holds every name, or
// finally all do. It is safe for concurrent use.
type holders struct {
	limit int

	mu        sync.Mutex
	holds     map[holdKey][]hold
	count     int
	swept     time.Time
	everybody time.Time // until then all subscribers hold every name
	// newDirs are the directories that the holders of their parents may still take for missing,
	// each with the number of the change that made it.
	newDirs *lru.Cache[string, uint64]
	changes uint64
}

type holdKey struct {
	dir   uint64
	scope Scope // not Name: that is a hold on the Children of its directory
}

type hold struct {
	subscriber uint64
	until      time.Time
}

func keyOf(dir string, scope Scope) holdKey { return holdKey{xxhash.Sum64String(dir), scope} }

func newHolders(limit int) *holders {
	newDirs, _ := lru.New[string, uint64](maxNewDirs) // fails for a size below one only
	return &holders{limit: limit, holds: make(map[holdKey][]hold), newDirs: newDirs}
}

// add records that a subscriber may use an answer about p for so long.
func (h *holders) add(subscriber, p string, scope Scope, now time.Time, lifetime time.Duration) {
	x := hold{xxhash.Sum64String(subscriber), now.Add(lifetime)}
	h.mu.Lock()
	defer h.mu.Unlock()
	if now.Sub(h.swept) > sweepPause {
		h.sweep(now)
	}
	h.addDir(path.Dir(p), Children, x)
	if scope != Name {
		h.addDir(p, scope, x)
	}
}

// addDir records a hold on a directory. The lock is held.
func (h *holders) addDir(dir string, scope Scope, x hold) {
	if was := h.find(keyOf(dir, scope), x.subscriber); was != nil && !was.until.Before(x.until) {
		return
	}
	x.until = x.until.Add(holdStep)
	fits := h.extend(keyOf(dir, scope), x, h.limit)
	for above := range changes.Upward(dir) {
		fits = fits && h.extend(keyOf(above, partOfTree), x, h.limit)
	}
	if !fits && !h.extend(keyOf("/", Tree), x, 2*h.limit) && x.until.After(h.everybody) {
		h.everybody = x.until
	}
}

// find returns the hold of a subscriber; nil if it has none. The lock is held.
func (h *holders) find(k holdKey, subscriber uint64) *hold {
	all := h.holds[k]
	if i := slices.IndexFunc(all, func(x hold) bool { return x.subscriber == subscriber }); i >= 0 {
		return &all[i]
	}
	return nil
}

// extend enters or prolongs a hold; false if that would make more than limit. The lock is held.
func (h *holders) extend(k holdKey, x hold, limit int) bool {
	switch was := h.find(k, x.subscriber); {
	case was == nil && h.count >= limit:
		return false
	case was == nil:
		h.holds[k] = append(h.holds[k], x)
		h.count++
	case x.until.After(was.until):
		was.until = x.until
	}
	return true
}

// sweep removes the expired holds. The lock is held.
func (h *holders) sweep(now time.Time) {
	h.swept = now
	for k, all := range h.holds {
		left := slices.DeleteFunc(all, func(x hold) bool { return now.After(x.until) })
		if h.count -= len(all) - len(left); len(left) == 0 {
			delete(h.holds, k)
		} else if len(left) < len(all) {
			h.holds[k] = left
		}
	}
}

// made records new directories, until the audience of a change in them is settled.
func (h *holders) made(dirs []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.changes++
	for _, dir := range dirs {
		h.newDirs.Add(dir, h.changes)
	}
}

// audience is who has to hear of a change.
type audience struct {
	everybody   bool
	subscribers map[uint64]bool
	newDirs     map[string]uint64 // at and above the changed names
}

func (a *audience) has(subscriber string) bool {
	return a.everybody || a.subscribers[xxhash.Sum64String(subscriber)]
}

// of returns who may have answers that a change of single paths and whole trees has outdated.
func (h *holders) of(paths, trees []string, now time.Time) *audience {
	h.mu.Lock()
	defer h.mu.Unlock()
	a := &audience{everybody: now.Before(h.everybody), subscribers: make(map[uint64]bool), newDirs: make(map[string]uint64)}
	keys := make(map[holdKey]bool)
	for _, p := range trees {
		keys[keyOf(p, partOfTree)] = true
	}
	for _, p := range slices.Concat(paths, trees) {
		keys[keyOf(path.Dir(p), Children)] = true
		for at := range changes.Upward(p) {
			keys[keyOf(at, Tree)] = true
			if change, isNew := h.newDirs.Peek(at); isNew {
				a.newDirs[at], keys[keyOf(path.Dir(at), Children)] = change, true
			}
		}
	}
	for k := range keys {
		for _, x := range h.holds[k] {
			if !now.After(x.until) {
				a.subscribers[x.subscriber] = true
			}
		}
	}
	return a
}

// settled records that an audience knows of its new directories.
func (h *holders) settled(a *audience) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for dir, change := range a.newDirs {
		if latest, _ := h.newDirs.Peek(dir); latest == change {
			h.newDirs.Remove(dir)
		}
	}
}
