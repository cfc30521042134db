package main

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/internal/errs"
)

func (a *app) rmCommand() *cobra.Command {
	r := &remover{bulk: bulk{app: a, verb: "rm", past: "removed"}}
	c := &cobra.Command{
		Use:   "rm PATH...",
		Short: "Delete files from their under-store",
		Long: "Deletes files from their under-store, which needs write=through. To drop them from the cache alone, use\n" +
			"`millrace free`. Links are removed, not followed. A directory at or below which an under-store is bound\n" +
			"is refused before anything in it is removed.",
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkNames(args); err != nil {
				return err
			}
			return r.run(cmd, pathArgs(args), func(ctx context.Context) error {
				return r.all(ctx, func(yield func(task) bool) {
					for _, p := range args {
						if !yield(task{r.recursive, func() error { return r.named(ctx, p) }}) {
							return
						}
					}
				})
			})
		},
	}
	c.Flags().BoolVarP(&r.recursive, "recursive", "r", false, "remove directories with all that is in them")
	c.Flags().BoolVarP(&r.emptyDirs, "dir", "d", false, "remove empty directories")
	c.Flags().BoolVarP(&r.force, "force", "f", false, "ignore paths that do not exist")
	r.flags(c)
	return c
}

type remover struct {
	bulk

	recursive, emptyDirs, force bool

	oneByOne atomic.Bool // a batch has failed, and no other is tried
}

// named removes what the user has named. It first has the under-store asked, since the
// removal relies on the leader's cache.
func (r *remover) named(ctx context.Context, p string) error {
	e, err := r.s.Stat(ctx, p, client.StatOptions{Fresh: true})
	if errors.Is(err, errs.NotFound) {
		e = &client.Entry{Path: p}
	} else if err != nil {
		return err
	}
	switch err := r.file(ctx, e); {
	case errors.Is(err, errs.NotFound) && r.force:
		return nil
	case !errors.Is(err, errs.IsDir):
		return err
	case r.recursive || r.emptyDirs:
		return r.tree(ctx, p)
	}
	return errs.E(errs.IsDir, "remove", p, nil).WithHint("remove a directory with -r")
}

func (r *remover) file(ctx context.Context, e *client.Entry) error {
	return r.count(e.Size, func(func(int64)) error { return r.s.Remove(ctx, e.Path, client.RemoveOptions{Cached: true}) })
}

// tree first tries the directory itself. Only "not empty" proves that it is a real
// directory that may go, and has the leader list it anew.
func (r *remover) tree(ctx context.Context, dir string) error {
	if err := r.removeDir(ctx, dir); !r.recursive || !errors.Is(err, errs.NotEmpty) {
		return err
	}
	inBatches := func(part []*client.Entry) []*client.Entry { return r.inBatches(ctx, part) }
	err := r.eachPart(ctx, dir, inBatches, func(e *client.Entry) error {
		if isTree(e) {
			return r.tree(ctx, e.Path)
		}
		return unlessGone(r.file(ctx, e))
	})
	if err != nil {
		return err
	}
	return r.removeDir(ctx, dir)
}

// inBatches removes the objects among some entries of a directory, many with one request,
// and returns the entries that are left. A failure is not reported here: the files are
// left, and their single removals name those that cannot go.
func (r *remover) inBatches(ctx context.Context, part []*client.Entry) (left []*client.Entry) {
	var files []*client.Entry
	for _, e := range part {
		if e.Dir || e.Attr != nil { // the latter is in a file system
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
		removed, err := r.s.RemoveFiles(ctx, batch)
		if err != nil {
			r.oneByOne.Store(true)
		}
		for i, e := range batch {
			if removed[i] {
				_ = r.count(e.Size, func(func(int64)) error { return nil }) // which returns that nil
			} else {
				left = append(left, e)
			}
		}
	}
	return left
}

// removeDir removes an empty directory, and counts it.
func (b *bulk) removeDir(ctx context.Context, dir string) error {
	err := unlessGone(b.s.Remove(ctx, dir, client.RemoveOptions{Dir: true}))
	if err == nil {
		b.dirs.Add(1)
	}
	return err
}

func unlessGone(err error) error {
	if errors.Is(err, errs.NotFound) {
		return nil
	}
	return err
}
