package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/launch"
	"millrace/launch/host"
)

// withHosts returns a RunE that calls do with the masters' service for hosts.
func (a *app) withHosts(do func(*cobra.Command, *launch.Settings, host.Cluster, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		s, _, err := a.settings(cmd, nil)
		if err != nil {
			return err
		}
		through, err := s.ToolSecurity(a.logger(s))
		if err != nil {
			return err
		}
		c := host.Connect(s.Cluster.Masters, through)
		return errors.Join(do(cmd, s, c, args), c.Close())
	}
}

func newHostsCommand(a *app) *cobra.Command {
	c := &cobra.Command{Use: "hosts", Short: "List, admit and remove the hosts of a cluster that init has made"}
	c.AddCommand(
		a.withOutput(&cobra.Command{
			Use: "ls", Short: "List the hosts that have joined",
			RunE: a.withHosts(func(cmd *cobra.Command, _ *launch.Settings, c host.Cluster, _ []string) error {
				return listHosts(cmd.Context(), a.printer, c)
			}),
		}),
		newHostsTokenCommand(a),
		&cobra.Command{
			Use:   "rm NAME",
			Short: "Shut out a host that is gone or no longer trusted; one that works runs \"leave\" itself",
			Args:  cobra.ExactArgs(1),
			RunE: a.withHosts(func(cmd *cobra.Command, _ *launch.Settings, c host.Cluster, args []string) error {
				cl, err := a.connect(cmd)
				if err != nil {
					return err
				}
				m, err := c.Remove(cmd.Context(), cl, args[0])
				if err == nil && m.Role == string(security.Master) {
					a.warn(errors.New(m.Name + " has the key of the certificate authority: unless its disk is erased, replace that (docs/security.md)"))
				}
				return errors.Join(err, cl.Close())
			}),
		},
	)
	return c
}

func listHosts(ctx context.Context, out *printer, c host.Cluster) error {
	list, err := c.Hosts(ctx)
	if err != nil {
		return err
	}
	if out.output == "json" {
		return out.json(list)
	}
	t := out.table("NAME", "ROLE", "WORKER", "SEEN")
	for _, m := range list {
		t.row(m.Name, m.Role, cmp.Or(strings.Join(m.Workers, ","), "-"), timeText(m.Seen))
	}
	return t.flush()
}

func newHostsTokenCommand(a *app) *cobra.Command {
	life := host.TokenLife
	c := &cobra.Command{
		Use:   "token [client|worker|master]",
		Short: "Print a new join token for hosts of a role (default: worker); \"tokens\" lists and revokes them",
		Args:  cobra.MaximumNArgs(1),
		RunE: a.withHosts(func(cmd *cobra.Command, s *launch.Settings, c host.Cluster, args []string) error {
			t, err := host.NewToken(filepath.Join(s.Security.Dir, security.AuthorityFile))
			if err != nil {
				return err
			}
			if err := c.Admit(cmd.Context(), t, security.Role(append(args, string(security.Worker))[0]), life); err != nil {
				return err
			}
			_, err = fmt.Fprintln(a.stdout, t.Encode())
			return err
		}),
	}
	c.Flags().Var((*ageFlag)(&life), "valid", "validity period, an `AGE` such as 7d")
	return c
}

func newSecretsCommand(a *app) *cobra.Command {
	c := &cobra.Command{Use: "secrets", Short: "Hand the keys of buckets to all joined masters and workers, as files in " + host.SecretsDir}
	c.AddCommand(
		&cobra.Command{
			Use: "put FILE", Short: "Add or replace the secret with the file's name", Args: cobra.ExactArgs(1),
			RunE: a.withHosts(func(cmd *cobra.Command, _ *launch.Settings, c host.Cluster, args []string) error {
				all, err := readSecrets(args)
				if err != nil {
					return err
				}
				name := filepath.Base(args[0])
				if err := c.PutSecret(cmd.Context(), name, all[name]); err != nil {
					return err
				}
				_, err = fmt.Fprintln(a.stdout, filepath.Join(host.SecretsDir, name))
				return err
			}),
		},
		&cobra.Command{
			Use: "rm NAME", Short: "Remove a secret from all hosts", Args: cobra.ExactArgs(1),
			RunE: a.withHosts(func(cmd *cobra.Command, _ *launch.Settings, c host.Cluster, args []string) error {
				return c.PutSecret(cmd.Context(), args[0], nil)
			}),
		},
	)
	return c
}

// readSecrets returns the contents of files by their names.
func readSecrets(files []string) (map[string][]byte, error) {
	all := map[string][]byte{}
	for _, file := range files {
		f, err := os.Open(file)
		if err != nil {
			return nil, err
		}
		name := filepath.Base(file)
		content, err := io.ReadAll(io.LimitReader(f, security.MaxSecret+1))
		if err = errors.Join(err, f.Close(), access.CheckName(name)); err != nil {
			return nil, errs.Wrap(err, "read secret", file)
		}
		if len(content) == 0 || len(content) > security.MaxSecret || all[name] != nil {
			return nil, usagef("%s: a secret needs a file name of its own, and 1 to %d bytes", file, security.MaxSecret)
		}
		all[name] = content
	}
	return all, nil
}
