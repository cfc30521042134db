package copyjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/text"
	"millrace/loadjob"
)

// maxRemovals bounds the names that are remembered for removal. More take another listing.
const maxRemovals = 100_000

// Tally counts regular files.
type Tally struct{ Files, Bytes int64 }

func (t *Tally) add(n *node, sign int64) {
	if n.ticket != nil {
		t.Files, t.Bytes = t.Files+sign, t.Bytes+sign*n.size
	}
}

func notPruned(why error) error {
	return errs.Errorf(errs.Invalid, "nothing was removed, since the listing of the source is incomplete: %s", why.Error()).
		WithHint("remove the cause, and run the copy again")
}

var (
	errEmptySource = errs.Errorf(errs.Invalid, "nothing was removed, since the source is empty: it has no file").WithHint("if that is meant, use `millrace rm -r`")
	errFailures    = errs.Errorf(errs.Invalid, "nothing was removed, because of other failures").WithHint("remove the cause, and run the copy again")
)

// Prune is the second pass, for when all files of List have been copied, or have failed. It reports
// whether List has further files now.
func (c *Copy) Prune(ctx context.Context, to Accounts) (more bool) {
	if !c.planned {
		return false
	}
	// Files that are gone are no failure, unless all are.
	if root, err := c.source.stat(ctx, ""); err != nil || root == nil && c.stored {
		to.fail(ctx, c.source.root, cmp.Or[error](err, errs.Errorf(errs.NotFound, "it was removed or unbound while it was copied")))
		c.planned = false
		return false
	}
	if to.Failed() { // they may be what has failed under an earlier leader
		c.missed = nil
	}
	if c.job.Delete {
		to.fail(ctx, c.target.root, c.prune(ctx, to))
	}
	c.deferred = len(c.blocked)+len(c.missed) > 0
	return c.deferred
}

func (c *Copy) prune(ctx context.Context, to Accounts) (err error) {
	switch {
	case to.Failed():
		err = errFailures
	case c.incomplete != nil:
		err = notPruned(c.incomplete)
	case !c.hasFile:
		err = errEmptySource
	case !c.extra.isEmpty():
		var left Tally
		left, err = c.removeAll(ctx, to)
		to.NotRemoved(left)
	}
	if c.pruned = err == nil; c.extra.isEmpty() {
		return nil
	}
	return err
}

// isFile reports whether a name shows that the source is there, as an empty mount point does not.
func (c *Copy) isFile(n *node) bool {
	return n.ticket != nil && c.job.Options.TakesName(c.source.path(n.key))
}

// skip keeps what the target has at and below a node with an error from being pruned. It returns why
// nothing can be pruned, if that is so.
func (c *Copy) skip(n *node) error {
	if err := gap(n); err != nil || c.skipped.add(c.source.key(n.path)) {
		return err
	}
	return fmt.Errorf("more than %d names are left out", maxKeys)
}

// mayPrune reports whether a name of the target goes if the source lacks it. What a filter leaves out stays.
func (c *Copy) mayPrune(n *node) bool {
	if n.isDir() { // which goes only if it is empty in the end
		return !c.skipped.covers(n.key) && (c.job.Options.TakesName(c.source.path(n.key)) || c.blocked.covers(n.key))
	}
	return !c.skipped.covers(n.key) && c.takes(n)
}

// extras yields what only the target has now. It fails if the source is not listed completely.
func (c *Copy) extras(ctx context.Context) nodes {
	return func(yield func(*node, error) bool) {
		hasFile := false
		for p, err := range join(c.source.view(ctx), c.target.walk(ctx)) {
			switch {
			case err != nil:
			case p.a != nil && p.a.err != nil:
				err = c.skip(p.a)
			case p.a != nil:
				hasFile = hasFile || c.isFile(p.a)
			case p.b.err == nil && !c.mayPrune(p.b):
			case !yield(p.b, nil):
				return
			}
			if err != nil {
				yield(nil, notPruned(err))
				return
			}
		}
		if !hasFile {
			yield(nil, errEmptySource)
		}
	}
}

// obsolete is what only the target has, now as in the first pass.
type obsolete struct {
	batch    []*node // the first names
	more     bool
	all      Tally
	unlisted []loadjob.Failure
}

// findObsolete fails if nothing may be removed.
func (c *Copy) findObsolete(ctx context.Context) (o obsolete, _ error) {
	for p, err := range join(c.extras(ctx), c.extra.all) {
		switch n := p.a; {
		case err != nil:
			return o, err
		case n == nil:
		case p.b != nil:
			o.all.add(n, 1)
			if o.more = len(o.batch) == maxRemovals; !o.more {
				o.batch = append(o.batch, n)
			}
		case n.err != nil && gap(n) != nil && !errors.Is(n.err, errVanished) && len(o.unlisted) < maxRemovals:
			o.unlisted = append(o.unlisted, loadjob.Failure{Path: n.path, Err: n.err})
		}
	}
	if limit := c.job.MaxDelete; limit != nil && o.all.Files > *limit {
		return o, errs.Errorf(errs.Invalid, "nothing was removed, since the source lacks %s, and --max-delete is %d", text.Plural(o.all.Files, "file", "files"), *limit).
			WithHint("if that is meant, run the copy with a higher limit")
	}
	return o, c.checkNotSource(ctx, o.batch)
}

// removeAll removes what is obsolete, and returns how much of it is still there.
func (c *Copy) removeAll(ctx context.Context, to Accounts) (left Tally, _ error) {
	for first := true; ; first = false {
		if err := c.AwaitHistory(ctx); err != nil {
			return left, err
		}
		o, err := c.findObsolete(ctx)
		if err != nil {
			return left, err
		}
		for _, f := range o.unlisted {
			to.Fail(f)
		}
		if len(o.unlisted) > 0 {
			return left, errFailures
		}
		if left = o.all; first {
			to.Removing(left)
		}
		r := &removal{Copy: c, left: &left, fail: to.Fail}
		if err := r.run(ctx, o.batch); err != nil || !o.more || !r.removed || r.failed {
			return left, err
		}
	}
}

// removal removes one batch.
type removal struct {
	*Copy

	fail func(loadjob.Failure)

	mu              sync.Mutex
	left            *Tally
	removed, failed bool // anything
}

// run removes the files, and then those directories that are empty, from the innermost.
func (r *removal) run(ctx context.Context, batch []*node) error {
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(changesAtOnce)
	for _, n := range batch {
		if !n.isDir() && running.Err() == nil {
			g.Go(func() error { return r.one(running, n) })
		}
	}
	err := g.Wait()
	for _, n := range slices.Backward(batch) {
		if n.isDir() && err == nil {
			err = r.one(ctx, n)
		}
	}
	return err
}

func (r *removal) one(ctx context.Context, n *node) error {
	err := r.discard(ctx, n)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil:
		r.removed = true
		r.left.add(n, -1)
	case namespace.Passing(err):
		return err
	case !errors.Is(err, errs.NotEmpty):
		r.failed = true
		r.fail(loadjob.Failure{Path: r.target.path(n.key), Err: loadjob.AsFailure(err)})
	}
	return nil
}
