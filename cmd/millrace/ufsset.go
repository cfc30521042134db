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
		Short: "Change options of a bound under-store while it is read; what is cached stays",
		Long: "Changes options of the under-store that is bound at a path, while it is read. What is cached stays,\n" +
			"and requests under way end with the options that they began with. KEY= removes an option, so that\n" +
			"its default holds again. block_size cannot change: the names of all cached pages are made with it.\n" +
			"New options are tried first, and refused if the under-store does not answer with them.\n" + ufsOptionsHelp(),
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
			changed, err := cl.SetUFS(cmd.Context(), args[0], options)
			if err = errors.Join(err, cl.Close()); err != nil {
				return err
			}
			a.warnAll(changed.Warnings)
			if len(changed.Behind) > 0 {
				fmt.Fprintf(a.stderr, "changed; these workers go on with the old options until they hear from a master: %s\n", strings.Join(changed.Behind, ", "))
			}
			return nil
		},
	}
}
