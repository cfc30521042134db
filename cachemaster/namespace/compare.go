package namespace

import (
	"context"
	"errors"
	"fmt"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/internal/progress"
	"millrace/ufs"
)

// maxUnlistable bounds the names that may fail before a comparison does as a whole.
const maxUnlistable = 500

// Tally counts files, and names as many of the first ones as an invalidation holds.
type Tally struct {
	Count int64
	Paths []string
	bytes int
}

func (t *Tally) add(p string) {
	t.Count++
	if t.bytes += len(p); t.Count <= fsm.MaxNoticePaths && t.bytes <= fsm.MaxNoticeBytes {
		t.Paths = append(t.Paths, p)
	}
}

// Named reports whether Paths has all that were counted.
func (t *Tally) Named() bool { return t.Count == int64(len(t.Paths)) }

// Comparison says how a tree differs from what was known of it.
type Comparison struct {
	Files                   int64 // that are there now
	Added, Changed, Removed Tally
	// Uncompared counts the files of which nothing was known, not even that they
	// were missing.
	Uncompared int64
	// SinceSync says that the whole tree was compared with an accepted Comparison.
	// Otherwise more may have changed than this one tells.
	SinceSync bool
	// Missing says that nothing is at the path.
	Missing bool
	// Failed could not be listed. What was known at and below them counts as unchanged.
	Failed []ufs.LeftOut

	path   string
	before *earlier
	failed treeSet
	found  []seenFile
	budget int64 // bytes that found may take yet; below 0, it was given up
}

// Compare lists the file or tree at p, whatever is cached, and compares it with what
// was known. Its memory is bounded, however large the tree is.
func (n *Namespace) Compare(ctx context.Context, p string) (*Comparison, error) {
	if err := CheckPath(p); err != nil {
		return nil, err
	}
	c := &Comparison{path: p, before: n.earlier(p), failed: treeSet{}, budget: n.baseline.bound}
	c.SinceSync = c.before.synced.covers(p)
	report := progress.Reporter(ctx)
	for f, err := range n.FilesAt(ctx, p, "", true, c.leaveOut) {
		if _, c.Missing = errors.AsType[*MissingError](err); c.Missing {
			break
		}
		if err != nil {
			return nil, err
		}
		c.add(&f)
		report.Report(progress.Step{Files: 1})
	}
	if err := ctx.Err(); err != nil {
		return nil, errs.Wrap(err, "list", p)
	}
	if len(c.Failed) > maxUnlistable {
		first := c.Failed[0]
		return nil, &UFSError{Err: fmt.Errorf("more than %d names cannot be listed, the first is %s: %w", maxUnlistable, first.Path, first.Err)}
	}
	for _, old := range c.before.files {
		c.lacks(old)
	}
	c.before = nil
	return c, nil
}

// Accept makes what c found that which the next comparison starts from. It is called when
// the differences have been dealt with: until then they are found again.
func (n *Namespace) Accept(c *Comparison) {
	if c.budget < 0 {
		n.baseline.forget(c.path)
		return
	}
	n.baseline.replace(c.path, c.found)
}

func (c *Comparison) leaveOut(o ufs.LeftOut) {
	if !errors.Is(o.Err, errs.Unsupported) && len(c.Failed) <= maxUnlistable {
		c.Failed = append(c.Failed, o)
		c.failed[o.Path] = true
	}
}

// add takes the next file, in byte order.
func (c *Comparison) add(f *File) {
	now, old := seenAs(f.Path, &f.Info), c.before.files
	for ; len(old) > 0 && old[0].path < now.path; old = old[1:] {
		c.lacks(old[0])
	}
	switch {
	case len(old) > 0 && old[0].path == now.path:
		if old[0].version != now.version {
			c.Changed.add(now.path)
		}
		now.path, old = old[0].path, old[1:] // one text for both
	case c.before.lacked(f):
		c.Added.add(now.path)
	default:
		c.Uncompared++
	}
	c.before.files = old
	c.Files++
	c.keep(now)
}

// lacks takes a known file that the listing has passed over.
func (c *Comparison) lacks(old seenFile) {
	if c.failed.covers(old.path) {
		c.keep(old)
	} else {
		c.Removed.add(old.path)
	}
}

func (c *Comparison) keep(f seenFile) {
	if c.budget -= f.cost(); c.budget < 0 {
		c.found = nil
		return
	}
	c.found = append(c.found, f)
}
