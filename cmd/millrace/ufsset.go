package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

func newUFSSetCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "set PATH KEY=VALUE...",
		Short: "Change the options of an under-store while it is in use; its cache is kept",
		Long: `Changes options of the under-store at a path while it is in use. Its cache is kept, and
requests in progress finish with the old options. The new options are tested first, and
refused if the under-store does not answer with them.

KEY= resets an option to its default. block_size cannot be changed, because all cached pages
depend on it. A change from write=back first waits for all pending uploads, as flush does.
` + ufsOptionsHelp(),
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			options, err := parsePairs("ufs set", args[1:])
			if err != nil {
				return err
			}
			cl, err := a.connect(cmd, &args[0])
			if err != nil {
				return err
			}
			changed, err := setUFS(cmd.Context(), a.printer, cl, args[0], options)
			if err = errors.Join(err, cl.Close()); err != nil {
				return err
			}
			a.warnAll(changed.Warnings)
			if len(changed.Behind) > 0 {
				fmt.Fprintf(a.stderr, "changed; these workers keep the old options until they reach a master: %s\n", strings.Join(changed.Behind, ", "))
			}
			return nil
		},
	}
}
