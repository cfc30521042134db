package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/internal/access"
)

func newAccessCommand(a *app) *cobra.Command {
	c := &cobra.Command{Use: "access", Short: "Manage grants: who may read, load, write and administer"}
	c.AddCommand(
		&cobra.Command{
			Use:   "grant NAME read|load|write|admin PATH",
			Short: "Grant NAME, or \"everyone\", access to a path and all below it; each level includes the lower ones",
			Args: cobra.MatchAll(cobra.ExactArgs(3), func(_ *cobra.Command, args []string) error {
				_, err := access.ParseLevel(args[1])
				return errors.Join(access.CheckName(args[0]), err)
			}),
			RunE: a.withClient(func(ctx context.Context, _ *printer, cl *client.Client, args []string) error {
				return cl.Grant(ctx, client.Grant{Name: args[0], Level: args[1], Path: args[2]})
			}, 2),
		},
		&cobra.Command{
			Use:   "revoke NAME PATH",
			Short: "Revoke the grant of NAME on a path",
			Args:  cobra.ExactArgs(2),
			RunE:  a.withClient(revokeGrant, 1),
		},
		a.withOutput(&cobra.Command{Use: "ls", Short: "List all grants", RunE: a.withClient(listGrants)}),
		a.withOutput(&cobra.Command{Use: "whoami", Short: "Show your identity and your grants", RunE: a.withClient(whoAmI)}),
	)
	return c
}

func listGrants(ctx context.Context, out *printer, cl *client.Client, _ []string) error {
	grants, err := cl.Grants(ctx)
	if err != nil {
		return err
	}
	if out.output == "json" {
		return out.json(grants)
	}
	t := out.table("NAME", "MAY", "PATH")
	for _, g := range grants {
		t.row(g.Name, g.Level, g.Path)
	}
	return t.flush()
}

func whoAmI(ctx context.Context, out *printer, cl *client.Client, _ []string) error {
	c, err := cl.WhoAmI(ctx)
	switch {
	case err != nil:
		return err
	case out.output == "json":
		return out.json(c)
	}
	t := out.table()
	if c.Name == "" {
		t.row("name", "anonymous: the cluster requires no certificate or token")
	} else {
		t.row("name", c.Name)
		t.row("role", c.Role)
	}
	for _, g := range c.Grants {
		t.row("may", g.Level+" "+g.Path)
	}
	return t.flush()
}
