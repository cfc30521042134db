package transfer

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"millrace/client"
	"millrace/internal/errs"
)

// RemoveOptions are the options of Remove.
type RemoveOptions struct {
	Options

	// Recursive removes directories with their contents.
	Recursive bool
	// EmptyDirs allows empty directories to be removed without Recursive.
	EmptyDirs bool
	// IgnoreMissing accepts paths that do not exist.
	IgnoreMissing bool
}

// Remove deletes files and directories from their under-store. A directory at or below
// which an under-store is mounted is refused before anything in it is deleted.
func Remove(ctx context.Context, c *client.Client, paths []string, o RemoveOptions) (Stats, error) {
	return execute(ctx, c, o.Options, opRemove, "", func(ctx context.Context, run *run) error {
		r := &remover{run: run, RemoveOptions: o}
		return r.runAll(ctx, func(yield func(task) bool) {
			for _, p := range paths {
				if !yield(task{o.Recursive, func() error { return r.named(ctx, p) }}) {
					return
				}
			}
		})
	})
}

// remover is one call of Remove.
type remover struct {
	*run
	RemoveOptions

	oneByOne atomic.Bool // a batch has failed, so no more are tried
}

// named removes one of the given paths. It refreshes the metadata first, because the
// removal trusts the leader's cache.
func (r *remover) named(ctx context.Context, p string) error {
	e, err := r.client.Stat(ctx, p, client.StatOptions{Fresh: true})
	if errors.Is(err, errs.NotFound) {
		e = &client.Entry{Path: p}
	} else if err != nil {
		return err
	}
	switch err := r.file(ctx, e); {
	case errors.Is(err, errs.NotFound) && r.IgnoreMissing:
		return nil
	case !errors.Is(err, errs.IsDir):
		return err
	case r.Recursive || r.EmptyDirs:
		return r.tree(ctx, p)
	}
	return errs.E(errs.IsDir, "remove", p, nil).WithHint("remove a directory with -r")
}

func (r *remover) file(ctx context.Context, e *client.Entry) error {
	return r.track(e.Size, func(func(int64)) error { return r.client.Remove(ctx, e.Path, client.RemoveOptions{Cached: true}) })
}

// tree first tries to remove the directory itself. Only the answer "not empty" proves that
// it is a real directory that may be removed, and it makes the leader list it again.
func (r *remover) tree(ctx context.Context, dir string) error {
	if err := r.removeDir(ctx, dir); !r.Recursive || !errors.Is(err, errs.NotEmpty) {
		return err
	}
	inBatches := func(page []*client.Entry) []*client.Entry { return r.inBatches(ctx, page) }
	err := r.eachPage(ctx, dir, inBatches, func(e *client.Entry) error {
		if isTree(e) {
			return r.tree(ctx, e.Path)
		}
		return ignoreNotFound(r.file(ctx, e))
	})
	if err != nil {
		return err
	}
	return r.removeDir(ctx, dir)
}

// inBatches removes the objects of a page with batch requests, and returns the remaining
// entries. It reports no failure: files that remain are removed, and fail, one by one.
func (r *remover) inBatches(ctx context.Context, page []*client.Entry) (left []*client.Entry) {
	var files []*client.Entry
	for _, e := range page {
		if e.Dir || e.Attr != nil { // only entries of file systems have attributes
			left = append(left, e)
		} else {
			files = append(files, e)
		}
	}
	for batch := range slices.Chunk(files, client.MaxRemoveFiles) {
		if len(batch) == 1 || r.oneByOne.Load() {
			left = append(left, batch...)
			continue
		}
		removed, err := r.client.RemoveFiles(ctx, batch)
		if err != nil {
			r.oneByOne.Store(true)
		}
		for i, e := range batch {
			if removed[i] {
				_ = r.track(e.Size, func(func(int64)) error { return nil }) // only counts it
			} else {
				left = append(left, e)
			}
		}
	}
	return left
}
