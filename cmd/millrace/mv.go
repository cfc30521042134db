package main

import (
	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/client/transfer"
)

func newMvCommand(a *app) *cobra.Command {
	var o transfer.MoveOptions
	c := &cobra.Command{
		Use:   "mv SRC... DST",
		Short: "Rename or move files and directories",
		Long: `Renames SRC to DST, or moves it into DST if that is a directory. Both must be writable.

A directory in S3, or one that moves to another under-store, is moved file by file, which
is not atomic. If that is interrupted, run the same command again to resume.`,
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			last := len(args) - 1
			if err := checkNames(args[:last]); err != nil {
				return err
			}
			if err := transfer.CheckSources(args[:last]); err != nil {
				return usageError{err}
			}
			slash := trailingSlash(args[last])
			return runChange(a, cmd, change{"moved", pathArgs(args), &o.Options, func(c *client.Client, p progress) (transfer.Stats, error) {
				o.OnFileByFile = func(src, dst string, resumed bool) {
					if resumed {
						p.note(oneLine("resuming the move of " + src + " to " + dst))
					}
					p.note(oneLine(src + " is moved file by file, which is not atomic; if this is interrupted, the same command resumes it"))
				}
				return transfer.Move(cmd.Context(), c, args[:last], args[last]+slash, o)
			}})
		},
	}
	c.Flags().BoolVarP(&o.NoClobber, "no-clobber", "n", false, "fail if the destination exists")
	transferFlags(a.printer, c, &o.Options)
	return c
}
