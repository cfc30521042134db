package pathfs

import (
	"sync"
	"time"

	"millrace/internal/ledger"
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
	ledger *ledger.Ledger

	mu    sync.Mutex
	names map[string]absence
	swept time.Time
}

type absence struct {
	until  time.Time
	record ledger.Slot
}

type absenceRecord struct {
	Path  string
	Until time.Time
}

// put and remove are called with the lock held.
func (a *absences) put(p string, until time.Time) {
	if a.names == nil {
		a.names = make(map[string]absence)
	}
	x := absence{until, a.names[p].record}
	ledger.Put(a.ledger, &x.record, absenceRecord{p, until})
	a.names[p] = x
}

func (a *absences) remove(p string) bool {
	x, there := a.names[p]
	a.ledger.Erase(&x.record)
	delete(a.names, p)
	return there
}

func (a *absences) save() map[string]time.Time {
	all := make(map[string]time.Time)
	for p, x := range a.names {
		all[p] = x.until
	}
	return all
}

func recoverAbsences(old *ledger.Ledger) map[string]time.Time {
	all := make(map[string]time.Time)
	for r := range ledger.All[absenceRecord](old) {
		all[r.Path] = r.Until
	}
	return all
}

// add enters a name; false if the set is full.
func (a *absences) add(p string, valid time.Duration) bool {
	now := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	if now.Sub(a.swept) > absenceSlack {
		for p, x := range a.names {
			if now.After(x.until) {
				a.remove(p)
			}
		}
		a.swept = now
	}
	if len(a.names) >= maxAbsences {
		return false
	}
	a.put(p, now.Add(valid+absenceSlack))
	return true
}

// take takes a name out, and reports whether it was there.
func (a *absences) take(p string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.remove(p)
}

// move follows the rename of a directory, whose missing names the kernel takes along.
func (a *absences) move(from, to string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for p, x := range a.names {
		if nspath.StrictlyWithin(p, from) {
			a.put(to+p[len(from):], x.until)
			a.remove(p)
		}
	}
}

// takeAll takes out the names that match, and returns them.
func (a *absences) takeAll(match func(string) bool) (paths []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for p := range a.names {
		if match(p) {
			paths = append(paths, p)
			a.remove(p)
		}
	}
	return paths
}
