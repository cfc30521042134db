package main

import (
	"slices"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/client/transfer"
	"millrace/fuse"
)

func newPutCommand(a *app) *cobra.Command {
	o := transfer.PutOptions{Mounted: mountedPath}
	c := &cobra.Command{
		Use:   "put SRC... DST",
		Short: "Upload files to a writable under-store",
		Long: `Copies the local file SRC to DST, or into DST if that is a directory or ends with a slash.
If SRC is -, standard input is copied. With -r, SRC may be a directory; SRC/. copies only
its contents. Missing directories are created. Modes, extended attributes and symbolic links
are kept, and so are times except in a write-through bucket.

A file appears in the under-store only when all of it has been uploaded.`,
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			sources, dst := args[:len(args)-1], args[len(args)-1]
			slash, piped := trailingSlash(dst), slices.Contains(sources, "-")
			if piped && (slash != "" || len(sources) > 1) {
				return usagef("standard input has no name: want - as the only SRC, and the path of a file as DST")
			}
			if err := transfer.CheckSources(sources); err != nil {
				return usageError{err}
			}
			return runChange(a, cmd, change{"copied", []*string{&dst}, &o.Options, func(c *client.Client, _ progress) (transfer.Stats, error) {
				if piped {
					return transfer.PutStream(cmd.Context(), c, cmd.InOrStdin(), dst, o)
				}
				return transfer.Put(cmd.Context(), c, sources, dst+slash, o)
			}})
		},
	}
	c.Flags().BoolVarP(&o.Recursive, "recursive", "r", false, "copy directories")
	c.Flags().BoolVarP(&o.NoClobber, "no-clobber", "n", false, "skip files that already exist")
	c.Flags().BoolVarP(&o.Dereference, "dereference", "L", false, "with -r, copy a symbolic link to a file as that file")
	transferFlags(a.printer, c, &o.Options)
	return c
}

// mountedPath returns the path in the namespace of a local path that is in a FUSE mount.
func mountedPath(local string) (string, bool) {
	place, ok := fuse.Lookup(local)
	return place.Path, ok
}
