package dirtimes

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
)

// unsavedTimes are the times of directories that Raft does not have yet.
type unsavedTimes struct {
	wake   chan struct{}
	saving chan struct{} // held during a save
	// changed is set, by a hash, for the under-stores that ever had a time here. The others need no lock.
	changed [1 << 12]atomic.Bool

	mu    sync.Mutex
	times map[fsm.DirID]int64
}

func newUnsavedTimes() *unsavedTimes {
	return &unsavedTimes{wake: make(chan struct{}, 1), saving: make(chan struct{}, 1), times: make(map[fsm.DirID]int64)}
}

func (u *unsavedTimes) storeChanged(id fsm.DirID) *atomic.Bool {
	return &u.changed[id.Floor().Store%uint64(len(u.changed))]
}

// get returns the time of a directory; 0 if none is unsaved.
func (u *unsavedTimes) get(id fsm.DirID) int64 {
	if !u.storeChanged(id).Load() {
		return 0
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return max(u.times[id], u.times[id.Floor()])
}

// advance sets a directory's time to t, or to just after the one that it has. When there
// are too many, the older half is evicted into the floors.
func (u *unsavedTimes) advance(id fsm.DirID, t int64) {
	u.storeChanged(id).Store(true)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.times[id] = max(t, u.times[id]+int64(dirTimeStep))
	if len(u.times) > fsm.MaxDirTimes {
		median := slices.Sorted(maps.Values(u.times))[len(u.times)/2]
		for old, at := range u.times {
			if at <= median && old != old.Floor() {
				delete(u.times, old)
				u.times[old.Floor()] = max(u.times[old.Floor()], at)
			}
		}
	}
	await.Poke(u.wake)
}

func (u *unsavedTimes) list() []fsm.DirTime {
	u.mu.Lock()
	defer u.mu.Unlock()
	all := make([]fsm.DirTime, 0, len(u.times))
	for id, t := range u.times {
		all = append(all, fsm.DirTime{DirID: id, Time: t})
	}
	return all
}

// saved drops what Raft has applied, unless it has advanced since.
func (u *unsavedTimes) saved(batch []fsm.DirTime) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, t := range batch {
		if u.times[t.DirID] == t.Time {
			delete(u.times, t.DirID)
		}
	}
}
