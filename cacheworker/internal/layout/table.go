package layout

import (
	"context"
	"iter"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/api"
	"millrace/block"
)

const (
	// minSize is the size of a file, and of its holes together, below which they are cached all the same.
	minSize = 1 << 20
	// So are holes that are less than one part in minHoleShare of their file, which then keeps its read-ahead.
	minHoleShare = 16
	// maxPasses is how often the pages of a version are read from segments, on average, before it is worth caching.
	maxPasses = 8
	// changingFor is for how long the leader's word holds that a file is changing. A close may end that.
	changingFor = time.Second
	// window is how much of a file is asked about at a time.
	window = 8 << 20
	// A leader that has not answered within askTimeout is not asked about that version for askPause.
	askTimeout = 2 * time.Second
	askPause   = 10 * time.Second

	maxWindows  = 256
	maxVersions = 1 << 14
)

// Config is what a Table is given.
type Config struct {
	// InTree reports whether a tag names a version in the tree of a mount.
	InTree func(mount uint64, tag string) bool
	// Extents asks the leader, which checks the ticket.
	Extents func(context.Context, *block.Ticket, block.Extent) (*api.ExtentsReply, error)
}

// Table is safe for concurrent use.
type Table struct {
	cfg      Config
	windows  *lru.Cache[block.Key, *Layout]
	versions *lru.Cache[block.FileID, version]
	updating sync.Mutex // one of versions
}

// version is what is known of one.
type version struct {
	sparse, changing bool
	expires          time.Time // zero: never
	pagesRead        int64     // from segments
}

func (v version) isValid() bool { return v.expires.IsZero() || time.Now().Before(v.expires) }

// NewTable returns one that knows no version.
func NewTable(cfg Config) *Table {
	t := &Table{cfg: cfg}
	t.windows, _ = lru.New[block.Key, *Layout](maxWindows)      // fails for a size below one only
	t.versions, _ = lru.New[block.FileID, version](maxVersions) // likewise
	return t
}

// IsOrdinary reports whether all of a version is known to be worth caching. It never waits.
func (t *Table) IsOrdinary(file *block.Ticket) bool {
	if file.Length < minSize || !t.cfg.InTree(file.MountID, file.Tag) {
		return true
	}
	v, ok := t.versions.Get(file.FileID)
	return ok && v.isValid() && !v.sparse && !v.changing
}

// Part is a range of a version whose pages are all holes, or all have data.
type Part struct {
	block.Extent

	Layout   *Layout // nil if the version is ordinary
	Hole     bool
	Changing bool // the version is likely to be replaced before its caching has paid off
}

// Parts divides e.
func (t *Table) Parts(ctx context.Context, file *block.Ticket, e block.Extent) iter.Seq[Part] {
	return func(yield func(Part) bool) {
		for rest := e; !rest.IsEmpty(); {
			part := t.First(ctx, file, rest)
			if rest = (block.Extent{Offset: part.End(), Length: rest.End() - part.End()}); !yield(part) {
				return
			}
		}
	}
}

// First returns the part that e begins with.
func (t *Table) First(ctx context.Context, file *block.Ticket, e block.Extent) Part {
	if e.IsEmpty() || t.IsOrdinary(file) {
		return Part{Extent: e}
	}
	v, known := t.versions.Get(file.FileID)
	l, _ := t.windows.Get(keyOf(file, e))
	if !known || !v.isValid() || !l.has(e.Offset) {
		l, v = t.refresh(ctx, file, e, l)
	}
	if !v.sparse && !v.changing {
		return Part{Extent: e}
	}
	t.windows.Add(keyOf(file, e), l)
	run, hole := l.run(e)
	return Part{run, l, hole, v.changing}
}

// refresh asks the leader. Without an answer it goes on with old, if that has the beginning of e.
func (t *Table) refresh(ctx context.Context, file *block.Ticket, e block.Extent, old *Layout) (*Layout, version) {
	l, reply, err := t.ask(ctx, file, e)
	if ctx.Err() != nil {
		return nil, version{}
	} else if err != nil {
		return old, t.update(file, func(v *version) {
			if v.expires = time.Now().Add(askPause); !old.has(e.Offset) {
				v.sparse, v.changing = false, false
			}
		})
	}
	return l, t.update(file, func(v *version) {
		if *v = (version{pagesRead: v.pagesRead}); reply.GetObject() == nil {
			v.sparse, v.changing = reply.GetHoles() >= max(minSize, file.Length/minHoleShare), reply.GetChanging()
		}
		if v.changing {
			v.expires = time.Now().Add(changingFor)
		}
	})
}

// ask is about the windows of e, or if one answer does not reach e, about what follows from its first page on.
func (t *Table) ask(ctx context.Context, file *block.Ticket, e block.Extent) (l *Layout, reply *api.ExtentsReply, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	end := min((e.End()+window-1)/window*window, file.Length)
	for _, first := range []int64{e.Offset - e.Offset%window, pageStart(e.Offset)} {
		pages := block.Extent{Offset: first, Length: end - first}
		if reply, err = t.cfg.Extents(ctx, file, pages); err != nil {
			break
		}
		if l = layoutOf(reply, pages); l.has(e.Offset) {
			break
		}
	}
	return l, reply, err
}

func (t *Table) update(file *block.Ticket, change func(*version)) version {
	t.updating.Lock()
	defer t.updating.Unlock()
	v, known := t.versions.Get(file.FileID)
	if !known {
		v.expires = time.Now()
	}
	if change(&v); v.pagesRead > maxPasses*file.Geometry().Pages() {
		v.changing, v.expires = false, time.Time{}
	}
	t.versions.Add(file.FileID, v)
	return v
}

// CountPage follows a read from segments. However short that is, it costs a page, whose checksum is verified.
func (t *Table) CountPage(file *block.Ticket) { t.update(file, func(v *version) { v.pagesRead++ }) }

// Forget has the leader asked about e again, since its bytes may have moved.
func (t *Table) Forget(file *block.Ticket, e block.Extent) { t.windows.Remove(keyOf(file, e)) }

func keyOf(file *block.Ticket, e block.Extent) block.Key {
	return block.Key{File: file.FileID, Index: uint32(e.Offset / window)}
}
