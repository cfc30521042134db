package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/internal/errs"
)

func newFreeCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "free PATH...",
		Short: "Evict the cached data under a path; the under-store is not changed",
		Long: `Evict the cached data under a path. The under-store is not changed.

Pinned data is evicted only for an administrator of the path. For others, free evicts the rest,
and fails with the amount that stays.`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.forEachPath(cmd, args, func(cl *client.Client, _ *failures, p string) error {
				ctx, shown := a.tally(cmd.Context(), "free "+p)
				freed, err := cl.Free(ctx, p)
				shown.clear()
				if err == nil && freed.Files == 0 {
					err = checkExists(cmd.Context(), cl, p)
				}
				if err != nil {
					return err
				}
				freed.Path = p
				if a.output == "json" {
					return a.jsonLine(freed)
				}
				_, err = fmt.Fprintf(a.stdout, "freed %s, %s at %s\n", plural(freed.Files, "file", "files"), sizeText(freed.Bytes), printable(p))
				return err
			})
		},
	}
	a.outputFlag(c.Flags())
	return c
}

// existsTimeout limits the check whether a path exists, so that an under-store that is down does
// not make free fail.
const existsTimeout = 2 * time.Second

// checkExists fails only if the path is known not to exist.
func checkExists(ctx context.Context, cl *client.Client, p string) error {
	ctx, cancel := context.WithTimeout(ctx, existsTimeout)
	defer cancel()
	if _, err := cl.Stat(ctx, p, client.StatOptions{}); errors.Is(err, errs.NotFound) {
		return errs.E(errs.NotFound, "free", p, errors.New("no such file or directory, and nothing is cached there"))
	}
	return nil
}
