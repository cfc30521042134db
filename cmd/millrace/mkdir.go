package main

import (
	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/gateway/document"
)

func newMkdirCommand(a *app) *cobra.Command {
	var o client.MkdirOptions
	c := &cobra.Command{
		Use:   "mkdir PATH...",
		Short: "Create directories in a writable under-store",
		Args:  cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			cl, err := a.connectToChange(cmd, pathArgs(args)...)
			if err != nil {
				return err
			}
			f := a.failures()
			f.each(cmd.Context(), cl, args, func(p string) error {
				e, err := cl.Mkdir(cmd.Context(), p, o)
				if err != nil || a.output != "json" {
					return err
				}
				return a.jsonLine(document.EntryOf(e.Info()))
			})
			f.add(cl.Close())
			return f.end()
		},
	}
	c.Flags().BoolVarP(&o.Parents, "parents", "p", false, "create missing parents, and accept an existing directory")
	a.outputFlag(c.Flags())
	return c
}
