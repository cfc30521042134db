package main

import (
	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/client/transfer"
)

func newRmCommand(a *app) *cobra.Command {
	var o transfer.RemoveOptions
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
			return runChange(a, cmd, change{"removed", pathArgs(args), &o.Options, func(c *client.Client, _ progress) (transfer.Stats, error) {
				return transfer.Remove(cmd.Context(), c, args, o)
			}})
		},
	}
	c.Flags().BoolVarP(&o.Recursive, "recursive", "r", false, "remove directories with all that is in them")
	c.Flags().BoolVarP(&o.EmptyDirs, "dir", "d", false, "remove empty directories")
	c.Flags().BoolVarP(&o.IgnoreMissing, "force", "f", false, "ignore paths that do not exist")
	transferFlags(a.printer, c, &o.Options)
	return c
}
