package loadjob

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"time"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/glob"
	"millrace/internal/wait"
)

// FileEntry is one file of the namespace with the right to read it.
type FileEntry struct {
	Path     string // in the namespace: absolute and clean
	Ticket   *block.Ticket
	Modified time.Time
	// Err says that the name cannot be listed, or its file not be read, while
	// the list goes on. The entry is at its place in the order, has a ticket only
	// if it is known to be a file, and its path need not be a valid one.
	Err error
	// Data is the source's own, and is passed on with the file's items.
	Data any
}

// Source lists the namespace.
type Source interface {
	// List yields every file at and below path whose path sorts behind
	// after, in byte order of the path; a path that is a file yields itself.
	// It ends after the first error, which is path's alone. It may leave out
	// the names in path that do not begin with prefix.
	List(ctx context.Context, path, prefix, after string) iter.Seq2[FileEntry, error]
}

// Looker is a Source that can stat one file again. Plan asks it about files that may still
// change under the same version tag, after a wait.
type Looker interface {
	// Look describes the file at path as it is now in the under-store.
	Look(ctx context.Context, path string) (FileEntry, error)
}

// Preparer is a Source that gains by knowing which paths it is asked to list next: a
// million files must not cost a million round trips, one after the other.
type Preparer interface {
	Prepare(ctx context.Context, paths []string)
}

// preparedPaths is how many paths a Preparer is told of at a time.
const preparedPaths = 512

// errNoMatch is why a pattern fails.
var errNoMatch = errs.E(errs.NotFound, "", "", errors.New("no file matches this pattern")).WithHint("* stays within one name, ** crosses directories")

// A file is unsettled while its time stamp is within 2 s of the stat.
const (
	settleWait  = 2100 * time.Millisecond
	settleTries = 3
)

// Item is a piece of work: whole blocks of one file. Items are numbered from
// 1 within one call of Plan.
type Item struct {
	Number     uint64
	Ticket     *block.Ticket
	FirstBlock uint32
	BlockCount uint32 // 0 for an empty file
	Data       any    // that of its FileEntry
	file       *file  // what the items of one file share; nil on a worker
}

// Extent returns the bytes that the item covers.
func (i *Item) Extent() block.Extent {
	g := i.Ticket.Geometry()
	start := int64(i.FirstBlock) * g.BlockSize
	return block.Extent{Offset: start, Length: int64(i.BlockCount) * g.BlockSize}.Intersect(g.Whole())
}

// Path returns the namespace path of the item's file, for messages; "" when
// the item did not come from Plan.
func (i *Item) Path() string {
	if i.file == nil {
		return ""
	}
	return i.file.cursor.After
}

// Plan lists the job's paths, and then its patterns, from its cursor on and
// passes each item to emit, in order.
//
// emit blocks when it wants no more for the time being, and ends the planning by an error,
// which Plan returns. A path that lies below another one of the job is listed with that one
// only. What cannot be listed, be it all of a path, is passed to fail between the items, and
// the rest is planned all the same.
func Plan(ctx context.Context, job Job, src Source, emit func(*Item) error, fail func(Failure)) error {
	if c, n := job.Cursor, len(job.Paths)+len(job.Patterns); c.PathIndex < 0 || c.PathIndex > n {
		return errs.E(errs.Corrupt, "plan", job.ID, fmt.Errorf("its cursor is at path %d of %d", c.PathIndex, n))
	}
	p := planner{job: job, scope: job.Scope(), src: src, emit: emit, fail: fail}
	return p.plan(ctx)
}

type planner struct {
	job    Job
	scope  Scope
	src    Source
	emit   func(*Item) error
	fail   func(Failure)
	wanted func(*FileEntry) bool // nil: all files are
	number uint64
}

func (p *planner) plan(ctx context.Context) error {
	job := &p.job
	for i := job.Cursor.PathIndex; i < len(job.Paths); i += preparedPaths {
		if err := p.paths(ctx, i, min(i+preparedPaths, len(job.Paths))); err != nil {
			return err
		}
	}
	for i := max(job.Cursor.PathIndex-len(job.Paths), 0); i < len(job.Patterns); i++ {
		if err := p.pattern(ctx, i); err != nil {
			return err
		}
	}
	return nil
}

// start returns where the listing of a path or pattern begins.
func (p *planner) start(index int) Cursor {
	if index == p.job.Cursor.PathIndex {
		return p.job.Cursor
	}
	return Cursor{PathIndex: index}
}

// paths plans those of the job from first up to end.
func (p *planner) paths(ctx context.Context, first, end int) error {
	var roots []string
	for i := first; i < end; i++ {
		if root := p.job.Paths[i]; !p.scope.repeats(i, root) {
			roots = append(roots, root)
		}
	}
	if preparer, ok := p.src.(Preparer); ok && len(roots) > 1 {
		preparer.Prepare(ctx, roots)
	}
	for _, root := range roots {
		c := p.start(p.scope.first[root])
		if err := p.list(ctx, root, c, p.src.List(ctx, root, "", c.After)); err != nil {
			return err
		}
	}
	return nil
}

// pattern plans what the job's i-th pattern covers, and no path or pattern before it.
func (p *planner) pattern(ctx context.Context, i int) error {
	pattern, c := p.job.Patterns[i], p.start(len(p.job.Paths)+i)
	dir, prefix := glob.Base(pattern)
	return p.list(ctx, pattern, c, func(yield func(FileEntry, error) bool) {
		matched := c.After != ""
		for e, err := range p.src.List(ctx, dir, prefix, c.After) {
			if errs.KindOf(err) == errs.NotFound && !matched {
				break
			}
			if err != nil {
				yield(e, err)
				return
			}
			if !e.meantBy(pattern) {
				continue
			}
			matched = matched || !(Failure{Err: e.Err}).LeftOut()
			if !p.scope.names(e.Path) && !slices.ContainsFunc(p.job.Patterns[:i], e.meantBy) && !yield(e, nil) {
				return
			}
		}
		if !matched {
			yield(FileEntry{}, errNoMatch)
		}
	})
}

// list plans the entries of a path or pattern, which follow on c.
func (p *planner) list(ctx context.Context, root string, c Cursor, entries iter.Seq2[FileEntry, error]) error {
	for e, err := range entries {
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case p.job.MayBeGone && errs.KindOf(err) == errs.NotFound:
			return nil
		case err != nil:
			p.fail(Failure{Path: root, Err: AsFailure(err)}) // of the list, not of a name in it
			return nil
		case len(p.job.Within) > 0 && !slices.ContainsFunc(p.job.Within, e.meantBy), !p.job.Options.Takes(&e, p.job.Started):
			continue
		case e.Err != nil:
			p.fail(Failure{Path: e.Path, Err: e.Err})
			continue
		case c.After != "" && e.Path <= c.After:
			return errs.E(errs.Internal, "list", root, fmt.Errorf("%q was listed behind %q", e.Path, c.After))
		case e.Ticket == nil:
			return errs.E(errs.Internal, "list", root, fmt.Errorf("%q was listed without a ticket", e.Path))
		}
		c.After = e.Path
		if p.wanted != nil && !p.wanted(&e) {
			continue
		}
		if e.Ticket, err = p.settled(ctx, e); err != nil {
			return err
		}
		if err := p.file(c, &e); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// settled returns the ticket of e, for an unsettled file as it is after a
// wait. A file that does not settle keeps its ticket: its load fails, or
// finds that it is gone, and says so.
func (p *planner) settled(ctx context.Context, e FileEntry) (*block.Ticket, error) {
	looker, ok := p.src.(Looker)
	if !ok || p.job.Options.MetadataOnly {
		return e.Ticket, nil
	}
	for try := 0; e.Ticket.Unsettled && try < settleTries; try++ {
		// The file may have settled since it was listed: check before waiting.
		if try > 0 {
			if err := wait.For(ctx, settleWait); err != nil {
				return nil, err
			}
		}
		now, err := looker.Look(ctx, e.Path)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err != nil || now.Ticket == nil {
			return e.Ticket, nil //nolint:nilerr // the load meets the same error and counts it for this file
		}
		e.Ticket = now.Ticket
	}
	return e.Ticket, nil
}

// file emits the items of one file.
func (p *planner) file(c Cursor, e *FileEntry) error {
	t := e.Ticket
	if p.job.Options.MetadataOnly {
		p.number++
		return p.emit(&Item{Number: p.number, Ticket: t, file: &file{cursor: c, left: 1, bare: true}})
	}
	g := t.Geometry()
	blocks := g.Blocks()
	if blocks > math.MaxUint32 {
		return errs.E(errs.Invalid, "plan", c.After, fmt.Errorf("%d blocks are too many", blocks))
	}
	items, count := max(blocks, 1), min(blocks, 1)
	if p.job.WholeFiles {
		items, count = 1, blocks
	}
	f := &file{cursor: c, id: t.FileID, length: t.Length, left: items}
	for i := range items {
		p.number++
		item := &Item{Number: p.number, Ticket: t, FirstBlock: uint32(i), BlockCount: uint32(count), Data: e.Data, file: f}
		if err := p.emit(item); err != nil {
			return err
		}
	}
	return nil
}
