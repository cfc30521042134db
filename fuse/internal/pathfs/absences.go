package pathfs

import (
	"maps"
	"sync"
	"time"

	"millrace/internal/nspath"
)

const (
	// maxAbsences bounds the names that the kernel caches as missing. It asks for
	// further ones each time, which the entry cache answers.
	maxAbsences = 64 << 10
	// absenceSlack is how much later than by this process's clock the kernel may expire
	// one: it counts from when it takes the answer.
	absenceSlack = 10 * time.Second
)

// absences are the names that the kernel caches as missing. It has no node of them and
// forgets them by name only, so an invalidation about a tree needs this list. The zero value
// is empty. It is safe for concurrent use.
type absences struct {
	mu    sync.Mutex
	until map[string]time.Time
	swept time.Time
}

// add enters a name; false if the set is full.
func (a *absences) add(p string, valid time.Duration) bool {
	now := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.until == nil {
		a.until = make(map[string]time.Time)
	}
	if now.Sub(a.swept) > absenceSlack {
		maps.DeleteFunc(a.until, func(_ string, until time.Time) bool { return now.After(until) })
		a.swept = now
	}
	if len(a.until) >= maxAbsences {
		return false
	}
	a.until[p] = now.Add(valid + absenceSlack)
	return true
}

// take takes a name out, and reports whether it was there.
func (a *absences) take(p string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, there := a.until[p]
	delete(a.until, p)
	return there
}

// move follows the rename of a directory, whose missing names the kernel takes along.
func (a *absences) move(from, to string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for p, until := range a.until {
		if nspath.StrictlyWithin(p, from) {
			delete(a.until, p)
			a.until[to+p[len(from):]] = until
		}
	}
}

// takeAll takes out the names that match, and returns them.
func (a *absences) takeAll(match func(string) bool) (paths []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for p := range a.until {
		if match(p) {
			paths = append(paths, p)
			delete(a.until, p)
		}
	}
	return paths
}
