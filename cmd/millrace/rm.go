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
		Long: `Deletes files from their under-store, which must be writable. To remove them only from
the cache, use "millrace free".

Symbolic links are removed, not followed. If an under-store is bound at or below a
directory, the directory is refused and nothing in it is deleted.`,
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
	c.Flags().BoolVarP(&o.Recursive, "recursive", "r", false, "remove directories and their contents")
	c.Flags().BoolVarP(&o.EmptyDirs, "dir", "d", false, "remove empty directories")
	c.Flags().BoolVarP(&o.IgnoreMissing, "force", "f", false, "ignore paths that do not exist")
	transferFlags(a.printer, c, &o.Options)
	return c
}
