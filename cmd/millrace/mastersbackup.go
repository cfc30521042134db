package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"millrace/cachemaster"
	"millrace/launch"
)

const mayBeMissing = `
All later changes are missing:
  - Tokens, S3 keys and grants that were revoked since are valid again. Check
    "millrace tokens ls" and "millrace access ls", and revoke them again.
  - Tokens, grants, under-stores, rules, jobs and schedules that were created since are gone.
    Later changes and removals are undone, and so is the draining of workers.
`

const backToAGroup = `
Start this master: it is the only voter. Then start each other master with an empty data
directory, and run "millrace masters add ID" for it.
`

func newMastersBackupCommand(a *app) *cobra.Command {
	return a.withOutput(&cobra.Command{
		Use:   "backup FILE",
		Short: "Back up the masters' state to a file: under-stores, rules, jobs, grants and tokens",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] == "-" || args[0] == "" {
				return usagef("a backup needs the name of a file, so that it can be written atomically")
			}
			cl, err := a.connect(cmd)
			if err != nil {
				return err
			}
			b, err := cl.BackUp(cmd.Context(), args[0])
			if err = errors.Join(err, cl.Close()); err != nil {
				return err
			}
			if b.LostJobFiles > 0 {
				a.warn(lostJobFiles(b.LostJobFiles))
			}
			if a.output == "json" {
				return a.json(b)
			}
			fmt.Fprintf(a.stdout, "%s: cluster %s up to entry %d, %d bytes\n", args[0], b.ClusterID, b.Index, b.Bytes)
			return nil
		},
	})
}

func newMastersRestoreCommand(a *app) *cobra.Command {
	return newOfflineCommand(a, &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore a backup into a stopped master's empty data directory, after all masters were lost",
		Args:  cobra.ExactArgs(1),
	}, func(cmd *cobra.Command, s *launch.Settings, args []string) error {
		salvage, err := launch.RestoreMaster(cmd.Context(), s, a.deps(s), args[0])
		if err != nil {
			return err
		}
		return showSalvage(a.printer, salvage, backToAGroup)
	})
}

func newMastersRecoverCommand(a *app) *cobra.Command {
	var yes bool
	c := newOfflineCommand(a, &cobra.Command{
		Use:   "recover",
		Short: "Force a new cluster from one stopped master, after the quorum is permanently lost",
	}, func(cmd *cobra.Command, s *launch.Settings, _ []string) error {
		salvage, err := launch.RecoverMaster(cmd.Context(), s, a.deps(s), yes)
		switch {
		case err != nil:
			return err
		case yes:
			return showSalvage(a.printer, salvage, backToAGroup)
		}
		return errors.Join(showSalvage(a.printer, salvage, "\n"),
			errors.New("nothing was changed: if the other masters are permanently lost, run this again with --yes"))
	})
	c.Flags().BoolVar(&yes, "yes", false, "make the change; without it, only show the master's state and what may be missing")
	return c
}

// newOfflineCommand completes a command that works on a master's data directory.
func newOfflineCommand(a *app, c *cobra.Command, run func(*cobra.Command, *launch.Settings, []string) error) *cobra.Command {
	c.Long = c.Short + ".\n\nRun it on the master's host, as its user and with its configuration."
	c.Flags().String("data-dir", "", "`DIR` of the master's state")
	c.RunE = func(cmd *cobra.Command, args []string) error {
		s, _, err := a.settings(cmd, bindings{"data-dir": "master.data_dir"})
		if err != nil {
			return err
		}
		return run(cmd, s, args)
	}
	return a.withOutput(c)
}

// showSalvage says what a new group begins with, what it may lack, and what to do next.
func showSalvage(out *printer, s cachemaster.Salvage, next string) error {
	if s.LostJobFiles > 0 {
		out.warn(lostJobFiles(s.LostJobFiles))
	}
	if out.output == "json" {
		s.Masters = noNil(s.Masters)
		err := out.json(s)
		fmt.Fprint(out.stderr, mayBeMissing, next)
		return err
	}
	when := ""
	if !s.AsOf.IsZero() {
		when = ", as of " + s.AsOf.UTC().Format(time.RFC3339)
	}
	fmt.Fprintf(out.stdout, "Cluster %s up to entry %d%s\n  old masters: %s\n", s.ClusterID, s.Index, when, strings.Join(s.Masters, ", "))
	fmt.Fprintf(out.stdout, "  under-stores: %d, workers: %d, rules: %d, jobs: %d, schedules: %d, grants: %d, tokens: %d\n",
		s.UnderStores, s.Workers, s.Rules, s.Jobs, s.Schedules, s.Grants, s.Tokens)
	if s.Unconfirmed > 0 {
		fmt.Fprintf(out.stdout, "  unconfirmed changes that are kept (their callers may have seen an error): %d\n", s.Unconfirmed)
	}
	fmt.Fprint(out.stdout, mayBeMissing, next)
	return nil
}

func lostJobFiles(n int) error {
	return fmt.Errorf("%d files of load jobs are missing: a job without its path list will fail, and others cannot list all their failures", n)
}
