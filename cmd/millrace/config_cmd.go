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

type configRow struct {
	Key    string `json:"key"`
	Value  any    `json:"value"`
	Origin string `json:"origin"` // what has set it
	Env    string `json:"env"`    // the variable that sets it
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
				rows := []configRow{}
				for _, k := range loaded.Keys() {
					rows = append(rows, configRow{k.Path, k.Value(), k.Origin, k.Env})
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
			return config.WriteDefault(a.stdout, launch.DefaultSettings(), launch.Elements(), keyDoc, commonKeys())
		},
	}
}

const defaultFileHead = `# The configuration of Millrace: one file for all roles, each of which reads its
# own sections. This one lists every key with its default: first the common
# settings, then the advanced ones, which rarely need to change.
#
# Your own file needs only the keys that you change. Name it with --config or
# MILLRACE_CONFIG, unless "millrace init" or "join" has written it. Check it with
# "millrace config check FILE".
#
# Keys have their full names here, such as worker.listen. You can also write
# listen under a header [worker], but TOML does not allow both forms for one
# section.
#
# Each key is also an environment variable, such as MILLRACE_WORKER_LISTEN, and
# some are flags. Flags override the environment, which overrides the file.
#
# Sizes are written as "64MiB", "10GB" or "1048576", durations as "30s".
`

// commonKeys are the keys that operators usually set, in the order of the default file.
func commonKeys() []string {
	return strings.Fields(`
		cluster.masters cluster.log_level cluster.log_format
		master.data_dir master.id master.listen master.raft_listen master.http_listen
		master.voter master.voter.id master.voter.raft
		worker.tier worker.tier.dir worker.tier.medium worker.tier.capacity worker.memory
		worker.data_dir worker.listen worker.data_listen worker.http_listen worker.advertise_host worker.descriptor_uids
		fuse.data_dir fuse.allow_other fuse.write
		gateway.data_dir gateway.unix_socket gateway.write_uids gateway.s3.listen gateway.s3.credentials_file gateway.webhdfs.listen
		security.mode security.dir security.token_file`)
}

// keyDoc returns the documentation of a table or key.
func keyDoc(path string) string { return keyDocs()[path] }
