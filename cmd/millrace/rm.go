package main

import (
	"context"
	"errors"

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
}

// named removes what the user has named. Stat only tells its size: what it is, and
// whether it is there, the removal asks the under-store.
func (r *remover) named(ctx context.Context, p string) error {
	e, err := r.s.Stat(ctx, p, client.StatOptions{})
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
	return r.count(e.Size, func(func(int64)) error { return r.s.Remove(ctx, e.Path, client.RemoveOptions{}) })
}

// tree first tries the directory itself. Only "not empty" proves that it is a real
// directory that may go, and has the leader list it anew.
func (r *remover) tree(ctx context.Context, dir string) error {
	if err := r.removeDir(ctx, dir); !r.recursive || !errors.Is(err, errs.NotEmpty) {
		return err
	}
	err := r.eachChild(ctx, dir, func(e *client.Entry) error {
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
