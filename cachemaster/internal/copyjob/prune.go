package copyjob

import (
	"context"
	"errors"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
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

var errEmptySource = errs.Errorf(errs.Invalid, "nothing was removed, since the source is empty").WithHint("if that is meant, use `millrace rm -r`")

// prune is the second pass.
func (c *Copy) prune(ctx context.Context, to Accounts) error {
	switch {
	case !c.job.Delete || c.incomplete != nil && !c.extra:
		return nil
	case c.incomplete != nil:
		return notPruned(c.incomplete)
	case !c.extra:
		c.pruned = true
		return nil
	}
	left, err := c.removeAll(ctx, func() nodes { return c.extras(ctx) }, to.Removing, to.Fail)
	to.NotRemoved(left)
	c.pruned = err == nil
	return err
}

// extras yields what only the target has. It fails if the source is not listed completely.
func (c *Copy) extras(ctx context.Context) nodes {
	return func(yield func(*node, error) bool) {
		empty := true
		for p, err := range join(c.source.view(ctx), c.target.walk(ctx, "")) {
			switch {
			case err != nil:
			case p.a != nil && p.a.err != nil:
				err = gap(p.a)
			case p.a != nil:
				empty = empty && p.a.key == ""
			case p.b.err == nil && !c.job.Options.TakesName(c.source.path(p.b.key)):
			case !yield(p.b, nil):
				return
			}
			if err != nil {
				yield(nil, notPruned(err))
				return
			}
		}
		if empty {
			yield(nil, errEmptySource)
		}
	}
}

// removeAll removes what a listing yields, once that has come to its end without an error. begin,
// which may be nil, is told how much that is. It returns how much of it is still there.
func (c *Copy) removeAll(ctx context.Context, list func() nodes, begin func(Tally), fail func(loadjob.Failure)) (left Tally, _ error) {
	for more := true; more; begin = nil {
		var batch []*node
		var all Tally
		var unlisted []loadjob.Failure
		more = false
		for n, err := range list() {
			switch {
			case err != nil:
				return left, err
			case n.err == nil:
				if all.add(n, 1); len(batch) < maxRemovals {
					batch = append(batch, n)
				} else {
					more = true
				}
			case gap(n) != nil && !errors.Is(n.err, errVanished) && len(unlisted) < maxRemovals:
				unlisted = append(unlisted, loadjob.Failure{Path: n.path, Err: n.err})
			}
		}
		if left = all; begin != nil {
			begin(all)
		}
		r := &removal{Copy: c, left: &left, fail: fail}
		if err := r.run(ctx, batch); err != nil {
			return left, err
		}
		if more = more && r.removed && !r.failed; !more {
			for _, f := range unlisted {
				fail(f)
			}
		}
	}
	return left, nil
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
	err := r.remove(ctx, n)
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
		r.fail(loadjob.Failure{Path: r.target.path(n.key), Err: asFailure(err)})
	}
	return nil
}
