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
Whatever the cluster did after that is missing:
  - Tokens, S3 keys and grants that were revoked since are valid again. Look at
    "millrace tokens ls" and "millrace access ls", and revoke them once more.
  - Tokens, grants, under-stores, rules, jobs and schedules that were made since are gone.
    Those that were changed or removed are as before, and so are drained workers.
`

const backToAGroup = `
Start this master: it leads alone. Then start each other master with an empty data
directory, and run "millrace masters add ID" for it.
`

func newMastersBackupCommand(a *app) *cobra.Command {
	return a.withOutput(&cobra.Command{
		Use:   "backup FILE",
		Short: "Write the masters' state to a file: under-stores, rules, jobs, grants and tokens",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] == "-" || args[0] == "" {
				return usagef("a backup needs the name of a file, so that it can be written whole or not at all")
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
		Short: "Fill the empty data directory of one stopped master from a backup, when all masters are lost",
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
		Short: "Make one stopped master lead alone, when a majority of the disks is gone for good",
	}, func(cmd *cobra.Command, s *launch.Settings, _ []string) error {
		salvage, err := launch.RecoverMaster(cmd.Context(), s, a.deps(s), yes)
		switch {
		case err != nil:
			return err
		case yes:
			return showSalvage(a.printer, salvage, backToAGroup)
		}
		return errors.Join(showSalvage(a.printer, salvage, "\n"),
			errors.New("nothing was changed: if the other masters are gone for good, run this again with --yes"))
	})
	c.Flags().BoolVar(&yes, "yes", false, "do it; without this, only say what the master holds and what may be missing")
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
		fmt.Fprintf(out.stdout, "  changes that are kept, though their callers may have seen them fail: %d\n", s.Unconfirmed)
	}
	fmt.Fprint(out.stdout, mayBeMissing, next)
	return nil
}

func lostJobFiles(n int) error {
	return fmt.Errorf("%d files of load jobs are missing: a job without its list fails, and others cannot name all that failed", n)
}
