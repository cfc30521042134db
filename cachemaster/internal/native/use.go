package native

import (
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/tree"
)

const (
	// useGrace is for how long a file counts as open after a lookup, and a volume as written after a
	// worker has said so. By then a renewal has told the rest.
	useGrace = 5 * time.Second
	// maxLookedUp bounds the files that count for that reason.
	maxLookedUp = 1 << 16
)

// use is what the leader knows of who uses the trees of write-back. It is safe for concurrent use.
type use struct {
	mu       sync.Mutex
	census   *census // nil before the first of this term
	lookedUp *simplelru.LRU[uint64, time.Time]
	drafts   map[uint64]time.Time // by volume

	changed   uint64 // the last fsm.Mount.Changed that isWritten has seen
	changedAt time.Time
}

func (u *use) setCensus(c *census) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.census = c
}

// note enters that somebody may be about to open a file.
func (u *use) note(m fsm.Mount, n tree.Inode, now time.Time) {
	if m.Back != nil {
		u.noteAll(now, n.ID)
	}
}

// noteAll is note for inodes under write-back.
func (u *use) noteAll(now time.Time, inodes ...uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.lookedUp == nil {
		u.lookedUp, _ = simplelru.NewLRU[uint64, time.Time](maxLookedUp, nil) // fails for a size below one only
	}
	for _, id := range inodes {
		u.lookedUp.Add(id, now)
	}
}

func (u *use) noteDrafts(volumes []uint64, now time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.drafts == nil || len(u.drafts) > fsm.MaxMounts {
		u.drafts = make(map[uint64]time.Time)
	}
	for _, id := range volumes[:min(len(volumes), fsm.MaxMounts)] {
		u.drafts[id] = now
	}
}

// unknown reports whether some session has not told this leader yet what it has open. The lock is held.
func (u *use) unknown() bool { return u.census == nil || u.census.horizon == 0 }

func (u *use) isOpen(n tree.Inode, now time.Time) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.lookedUp != nil {
		if at, ok := u.lookedUp.Peek(n.ID); ok && now.Sub(at) < useGrace {
			return true
		}
	}
	return u.unknown() || u.census.open[n.ID]
}

// isWritten reports whether a worker may have a draft in a mount that has just lost write=back.
func (u *use) isWritten(m fsm.Mount, now time.Time) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if m.Changed > u.changed { // one that has begun with that change is not reported yet
		u.changed, u.changedAt = m.Changed, now
	}
	return u.unknown() || now.Sub(u.drafts[m.ID]) < useGrace || now.Sub(u.changedAt) < useGrace
}
