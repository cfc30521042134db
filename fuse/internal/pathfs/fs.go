package pathfs

import (
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/client"
	"millrace/fuse/internal/pathlock"
	"millrace/fuse/internal/shared"
	"millrace/fuse/internal/treefs"
)

const maxLockedPaths = 1024

// FS answers the requests that read path nodes, and implements dispatch.Nodes.
type FS struct {
	*shared.State
	Through *Through // nil in a read-only mount
	Back    *Back    // nil in a read-only mount, and without trees

	trees *treefs.FS // nil if trees are served by their paths

	table    *table
	opens    *openings
	dentries *invalidator
	paths    pathlock.Table
	drafts   draftSet
	touched  touchedDirs
	overlays overlays
	locked   *lru.Cache[string, struct{}] // the paths that were locked last
	unopened *unopened                    // nil if the kernel tells of opens
}

// New returns the path nodes of a mount. c is nil if that is read-only, and trees may be.
func New(s *shared.State, root *client.Entry, c Client, trees *treefs.FS) *FS {
	t := newTable(root)
	f := &FS{
		State: s, trees: trees, table: t, touched: newTouchedDirs(),
		opens:    &openings{State: s, table: t, trees: trees, relookups: make(chan *node, maxRelookups)},
		dentries: &invalidator{State: s, table: t, trees: trees},
	}
	f.locked, _ = lru.New[string, struct{}](maxLockedPaths) // fails for a size below one only
	t.ledger, f.dentries.absences.ledger = s.Ledger, s.Ledger
	f.Entries.Put(root, time.Now())
	if s.NoOpen {
		f.unopened, t.fixed = newUnopened(), true
	}
	if c != nil {
		f.Through = newThrough(f, c)
	}
	if trees != nil {
		trees.DropFileName, trees.BeforeEdit = f.dentries.dropFileName, f.beforeEdit
		if c != nil {
			f.Back = &Back{w: f.Through, t: trees}
		}
	}
	return f
}

// Start begins the work in the background, which ends with the mount.
func (f *FS) Start() {
	f.Req.Background(f.opens.run)
	if f.unopened != nil {
		f.Req.Background(f.runUnopened)
	}
}

// End follows the last request, and comes before the open files are released.
func (f *FS) End() {
	if f.Through != nil {
		f.Through.abandon()
	}
	if f.unopened != nil {
		f.closeUnopened(f.unopened.idle(time.Now())...)
	}
}

// PathOf implements dispatch.Nodes.
func (f *FS) PathOf(id uint64) string {
	if n := f.table.get(id); n != nil {
		return n.path()
	}
	return "?"
}

// NodeCount returns the number of nodes that the kernel refers to.
func (f *FS) NodeCount() int { return f.table.len() }

// DraftCount returns the number of files that are open for writing.
func (f *FS) DraftCount() int { return f.drafts.len() }
