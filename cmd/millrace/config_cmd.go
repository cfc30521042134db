package main

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"millrace/internal/config"
	"millrace/internal/errs"
	"millrace/launch"
)

func newConfigCommand(a *app) *cobra.Command {
	c := &cobra.Command{Use: "config", Short: "Check and show the configuration"}
	c.AddCommand(newConfigCheckCommand(a), newConfigShowCommand(a), newConfigDefaultCommand(a))
	return c
}

func newConfigCheckCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "check FILE",
		Short: "Validate a configuration file and report all errors",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			b, err := os.ReadFile(args[0])
			if err != nil {
				return errs.Wrap(err, "read configuration", args[0])
			}
			src := launch.Sources(nil) // the file alone, whatever the environment says
			src.File, src.Data = args[0], b
			s, loaded, err := launch.Load(src)
			if err == nil {
				err = loaded.Check(s.CheckReach(cmd.Context()))
			}
			if err != nil {
				_, _ = fmt.Fprintln(a.stderr, err)
				return errReported
			}
			if err := loaded.Check(s.Doubts(cmd.Context())); err != nil {
				for line := range strings.SplitSeq(err.Error(), "\n") {
					_, _ = fmt.Fprintln(a.stderr, "warning: "+line)
				}
			}
			return nil
		},
	}
}

func newConfigShowCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "show",
		Short: "Print the effective values and where each comes from",
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, loaded, err := a.settings(cmd, nil)
			if err != nil {
				return err
			}
			if a.output == "json" {
				type row struct {
					Key    string `json:"key"`
					Value  any    `json:"value"`
					Origin string `json:"origin"`
					Env    string `json:"env"`
				}
				rows := []row{}
				for _, k := range loaded.Keys() {
					rows = append(rows, row{k.Path, k.Value(), k.Origin, k.Env})
				}
				return a.json(rows)
			}
			t := a.table("KEY", "VALUE", "ORIGIN")
			for _, k := range loaded.Keys() {
				t.row(k.Path, k.Literal(), k.Origin)
			}
			return t.flush()
		},
	}
	a.outputFlag(c.Flags())
	return c
}

func newConfigDefaultCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "default",
		Short: "Print the default configuration file, with its documentation",
		RunE: func(*cobra.Command, []string) error {
			_, err := fmt.Fprint(a.stdout, defaultFileHead)
			if err != nil {
				return err
			}
			return config.WriteDefault(a.stdout, launch.DefaultSettings(), launch.Elements(), keyDoc)
		},
	}
}

const defaultFileHead = `# The configuration of Millrace: one file for all roles, each of which reads
# its own sections. This one holds all defaults: change what you need, and leave
# out the rest. No file is found by itself: name yours with --config, or with
# the variable MILLRACE_CONFIG.
#
# Each key is also an environment variable, such as MILLRACE_WORKER_LISTEN for
# worker.listen, and the common ones are flags. A flag wins over the
# environment, and that over this file.
#
# Sizes are written as "64MiB", "10GB" or "1048576", durations as "30s".
`

// keyDoc returns the documentation of a table or key.
func keyDoc(path string) string { return keyDocs()[path] }
