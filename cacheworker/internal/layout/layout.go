// Package layout tells a worker which parts of a tree's file are not worth caching: its holes, and all of
// it while it is being edited, since each commit makes a new version. It keeps the extents of such versions,
// by which they are read straight from their segments.
//
// Invariants:
//   - The extents of a version give its bytes or an error, however old they are: segments never change.
//   - Without an answer of the leader, a version is cached as any other.
package layout

import (
	"context"
	"iter"
	"sort"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
)

const (
	// minSize is the size of a file, and of its holes together, below which they are cached all the same.
	minSize = 1 << 20
	// quietTime is for how long after its last change a file counts as being edited.
	quietTime = 10 * time.Minute
	// window is how much of a file a reader asks about at a time.
	window = 8 << 20
	// A leader that has not answered within askTimeout is not asked about that version for askPause.
	askTimeout = 2 * time.Second
	askPause   = 10 * time.Second

	maxWindows  = 256
	maxOrdinary = 1 << 14
)

// Layout is where a range of one version lies. It does not change.
type Layout struct {
	block.Extent // whole pages; empty if the first one has too many extents for one answer

	// Since is the oldest version that this one continues by appends.
	Since  uint64
	Places map[uint64]*api.SegmentPlaces

	spans       []block.Span
	sparse      bool
	editedUntil time.Time
}

// IsEdited reports whether the file is likely to change again soon.
func (l *Layout) IsEdited() bool { return time.Now().Before(l.editedUntil) }

// Spans returns the extents within e.
func (l *Layout) Spans(e block.Extent) (all []block.Span) {
	for _, span := range l.from(e.Offset) {
		if span.Offset >= e.End() {
			break
		}
		all = append(all, span.Cut(e))
	}
	return all
}

func (l *Layout) from(off int64) []block.Span {
	return l.spans[sort.Search(len(l.spans), func(i int) bool { return l.spans[i].End() > off }):]
}

// run returns the longest beginning of e whose pages are all holes, or all have data.
func (l *Layout) run(e block.Extent) (_ block.Extent, hole bool) {
	if l.IsEmpty() {
		return e.Intersect(block.Extent{Offset: l.Offset, Length: block.PageSize}), false
	}
	end, next := pageStart(e.Offset), l.End() // of the data, and where more follows
	for _, span := range l.from(end) {
		if pageStart(span.Offset) > end {
			next = pageStart(span.Offset)
			break
		}
		end = pageStart(span.End() + block.PageSize - 1)
	}
	if hole = end <= e.Offset; hole {
		end = next
	}
	return e.Intersect(block.Extent{Length: min(end, l.End())}), hole
}

func pageStart(off int64) int64 { return off - off%block.PageSize }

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
	ordinary *lru.Cache[block.FileID, time.Time] // until when; zero: for good
}

// NewTable returns one that knows no version.
func NewTable(cfg Config) *Table {
	t := &Table{cfg: cfg}
	t.windows, _ = lru.New[block.Key, *Layout](maxWindows)        // fails for a size below one only
	t.ordinary, _ = lru.New[block.FileID, time.Time](maxOrdinary) // likewise
	return t
}

// IsOrdinary reports whether all of a version is known to be worth caching. It never waits.
func (t *Table) IsOrdinary(file *block.Ticket) bool {
	if file.Length < minSize || !t.cfg.InTree(file.MountID, file.Tag) {
		return true
	}
	until, ok := t.ordinary.Get(file.FileID)
	return ok && (until.IsZero() || time.Now().Before(until))
}

// At returns the layout at the beginning of e; nil if the version is ordinary.
func (t *Table) At(ctx context.Context, file *block.Ticket, e block.Extent) *Layout {
	if e.IsEmpty() || t.IsOrdinary(file) {
		return nil
	}
	l, ok := t.windows.Get(keyOf(file, e))
	if !ok || e.Offset < l.Offset || e.Offset >= l.End() {
		var err error
		if l, err = t.ask(ctx, file, e); err != nil {
			if ctx.Err() == nil {
				t.ordinary.Add(file.FileID, time.Now().Add(askPause))
			}
			return nil
		}
	}
	if !l.sparse && !l.IsEdited() {
		t.ordinary.Add(file.FileID, time.Time{})
		return nil
	}
	t.windows.Add(keyOf(file, e), l)
	return l
}

// Forget has the next At ask the leader, since the bytes may have moved.
func (t *Table) Forget(file *block.Ticket, e block.Extent) { t.windows.Remove(keyOf(file, e)) }

func keyOf(file *block.Ticket, e block.Extent) block.Key {
	return block.Key{File: file.FileID, Index: uint32(e.Offset / window)}
}

func (t *Table) ask(ctx context.Context, file *block.Ticket, e block.Extent) (*Layout, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	first, end := pageStart(e.Offset), min((e.End()+window-1)/window*window, file.Length)
	reply, err := t.cfg.Extents(ctx, file, block.Extent{Offset: first, Length: end - first})
	if err != nil || reply.GetObject() != nil {
		return &Layout{}, err
	}
	if reply.GetEnd() < end {
		end = pageStart(reply.GetEnd())
	}
	l := &Layout{Extent: block.Extent{Offset: first, Length: end - first}, Since: reply.GetSince(), Places: reply.GetPlaces(), sparse: reply.GetHoles() >= minSize}
	if reply.EditedMs != nil {
		l.editedUntil = time.Now().Add(quietTime - time.Duration(reply.GetEditedMs())*time.Millisecond)
	}
	for _, extent := range reply.GetExtents() {
		l.spans = append(l.spans, wire.ToSpan(extent))
	}
	return l, nil
}

// Part is a range of a version whose pages are all holes, or all have data.
type Part struct {
	block.Extent
	Hole   bool
	Layout *Layout // nil if the version is ordinary
}

// Parts divides e.
func (t *Table) Parts(ctx context.Context, file *block.Ticket, e block.Extent) iter.Seq[Part] {
	return func(yield func(Part) bool) {
		for rest := e; !rest.IsEmpty(); {
			part := Part{Extent: rest, Layout: t.At(ctx, file, rest)}
			if part.Layout != nil {
				part.Extent, part.Hole = part.Layout.run(rest)
			}
			if rest = (block.Extent{Offset: part.End(), Length: rest.End() - part.End()}); !yield(part) {
				return
			}
		}
	}
}
