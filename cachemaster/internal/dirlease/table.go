package dirlease

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"github.com/tidwall/btree"

	"millrace/cachemaster/internal/await"
)

const (
	// maxLeases bounds those of all holders, which take about 250 bytes each. A holder that reaches maxHeld
	// loses its leases and starts again, so that a scan does not fill the table.
	maxLeases = 256 << 10
	maxHeld   = 32 << 10
	// maxPath bounds the path of a leased directory, in bytes.
	maxPath = 1024
	// contendedFor is for how long a directory gets no lease after one was recalled for another's change.
	contendedFor = 3 * time.Second
	maxContended = 16 << 10
)

// Table is safe for concurrent use.
type Table struct {
	clock await.Clock
	log   *slog.Logger

	mu        sync.Mutex
	holders   map[uint64]*holder
	dirs      btree.Map[string, *directory] // by keyOf
	contended *simplelru.LRU[string, time.Time]
	pending   pending
	takeover  takeover
	figures   Figures
}

// Figures are for metrics.
type Figures struct {
	Leases int
	// Recalls counts leases, and Expiries holders.
	Recalls, Expiries int64
}

type directory struct {
	path   string
	inode  uint64
	leases map[*holder]*lease
}

type lease struct {
	holder   *holder
	dir      *directory
	returned chan struct{} // nil until it is recalled
}

// New returns an empty table.
func New(clock await.Clock, log *slog.Logger) *Table {
	contended, _ := simplelru.NewLRU[string, time.Time](maxContended, nil) // fails for a size below one only
	return &Table{clock: clock, log: log, holders: make(map[uint64]*holder), contended: contended, pending: newPending()}
}

// keyOf returns the key of a directory, which is a prefix of the keys below it.
func keyOf(dir string) string { return strings.TrimSuffix(dir, "/") + "/" }

// Figures returns the present ones.
func (t *Table) Figures() Figures {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.figures
}

// Grant reports whether a holder may cache an answer about the directory with a path and an inode, or, unless
// file is 0, about that file in it.
func (t *Table) Grant(id uint64, dir string, inode, file uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.holders[id]
	if h == nil || h.revoked || len(dir) > maxPath || t.pending.block(id, dir, file) {
		return false
	}
	key := keyOf(dir)
	d, _ := t.dirs.Get(key)
	switch {
	case d == nil:
		d = &directory{path: dir, inode: inode}
	case d.inode != inode:
		return false
	case d.leases[h] != nil:
		return d.leases[h].returned == nil
	}
	if len(h.leases) == maxHeld {
		h.revoke()
	}
	if until, _ := t.contended.Peek(dir); h.revoked || t.figures.Leases == maxLeases || t.clock.Now().Before(until) {
		return false
	}
	if d.leases == nil {
		d.leases = make(map[*holder]*lease)
		t.dirs.Set(key, d)
	}
	d.leases[h] = &lease{holder: h, dir: d}
	h.leases[d.leases[h]] = struct{}{}
	t.figures.Leases++
	return true
}

// leasesBelow returns those at and below a path. The lock is held.
func (t *Table) leasesBelow(p string) (all []*lease) {
	prefix := keyOf(p)
	t.dirs.Ascend(prefix, func(key string, d *directory) bool {
		if !strings.HasPrefix(key, prefix) {
			return false
		}
		all = d.appendLeases(all)
		return true
	})
	return all
}

// leasesOn returns those of one directory. The lock is held.
func (t *Table) leasesOn(dir string) []*lease {
	if d, ok := t.dirs.Get(keyOf(dir)); ok {
		return d.appendLeases(nil)
	}
	return nil
}

func (d *directory) appendLeases(to []*lease) []*lease {
	return slices.AppendSeq(to, maps.Values(d.leases))
}

// remove takes out a lease that its holder does not use any more. The lock is held.
func (t *Table) remove(l *lease) {
	delete(l.holder.leases, l)
	if delete(l.dir.leases, l.holder); len(l.dir.leases) == 0 {
		t.dirs.Delete(keyOf(l.dir.path))
	}
	if t.figures.Leases--; l.returned != nil {
		close(l.returned)
	}
}
