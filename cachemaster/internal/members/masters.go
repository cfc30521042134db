package members

import (
	"maps"
	"slices"
	"sync"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/await"
)

const (
	// SilentAfter is the time without an announcement after which a master counts as silent.
	SilentAfter = 3 * time.Second
	// maxAnnounced bounds the masters that are remembered, members of the group or not.
	maxAnnounced = 64
)

// Announcements is what the leader heard of the other masters. It is in memory: a
// new leader hears of everybody within a second. It is safe for
// concurrent use.
type Announcements struct {
	// Changed is notified of each announcement.
	Changed *await.Broadcast

	now func() time.Time

	mu    sync.Mutex
	heard map[string]announcement
}

type announcement struct {
	at time.Time
	*api.AnnounceRequest
}

// NewAnnouncements returns an empty set.
func NewAnnouncements(now func() time.Time) *Announcements {
	return &Announcements{now: now, heard: make(map[string]announcement), Changed: await.NewBroadcast()}
}

// Put records an announcement.
func (a *Announcements) Put(r *api.AnnounceRequest) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, ok := a.heard[r.GetId()]; !ok && len(a.heard) >= maxAnnounced {
		oldest := slices.MinFunc(slices.Collect(maps.Keys(a.heard)), func(x, y string) int {
			return a.heard[x].at.Compare(a.heard[y].at)
		})
		delete(a.heard, oldest)
	}
	a.heard[r.GetId()] = announcement{at: a.now(), AnnounceRequest: r}
	a.Changed.Notify()
}

// Recent returns what was heard of a master within SilentAfter.
func (a *Announcements) Recent(id string) (*api.AnnounceRequest, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	h, ok := a.heard[id]
	if !ok || a.now().Sub(h.at) > SilentAfter {
		return nil, false
	}
	return h.AnnounceRequest, true
}

// Knows reports whether a master has announced itself, however long ago.
func (a *Announcements) Knows(id string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, ok := a.heard[id]
	return ok
}

// Forget forgets a master: what it said before does not hold any more.
func (a *Announcements) Forget(id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.heard, id)
}

// IDs returns the masters that are not silent.
func (a *Announcements) IDs() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	var list []string
	for id, h := range a.heard {
		if a.now().Sub(h.at) <= SilentAfter {
			list = append(list, id)
		}
	}
	return list
}
