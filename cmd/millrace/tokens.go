package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"millrace/client"
)

func newTokensCommand(a *app) *cobra.Command {
	c := &cobra.Command{Use: "tokens", Short: "Manage tokens, and keys for the S3 gateway"}
	c.AddCommand(
		newTokensCreateCommand(a),
		a.withOutput(&cobra.Command{Use: "ls", Short: "List tokens and keys, without their secrets", RunE: a.withClient(listTokens)}),
		&cobra.Command{
			Use:   "revoke ID",
			Short: "Revoke a token or a key pair",
			Args:  cobra.ExactArgs(1),
			RunE: a.withClient(func(ctx context.Context, _ *printer, cl *client.Client, args []string) error {
				return cl.RevokeToken(ctx, args[0])
			}),
		},
	)
	return c
}

func newTokensCreateCommand(a *app) *cobra.Command {
	var o client.TokenOptions
	c := &cobra.Command{
		Use:     "create NAME",
		Short:   "Create a token with the grants of NAME; its secret is printed only once",
		Example: "  (umask 077; millrace tokens create ann >token)",
		Args:    cobra.ExactArgs(1),
		RunE: a.withClient(func(ctx context.Context, out *printer, cl *client.Client, args []string) error {
			t, err := cl.CreateToken(ctx, args[0], o)
			switch {
			case err != nil:
			case out.output == "json":
				err = out.json(t)
			case t.S3:
				_, err = fmt.Fprintf(out.stdout, "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", t.ID, t.Secret)
			default:
				_, err = fmt.Fprintln(out.stdout, t.Secret)
			}
			return err
		}),
	}
	c.Flags().BoolVar(&o.S3, "s3", false, "create a key pair for the S3 gateway")
	c.Flags().Var((*ageFlag)(&o.Life), "valid", "validity period, an `AGE` such as 90d (default: until revoked)")
	return a.withOutput(c)
}

func listTokens(ctx context.Context, out *printer, cl *client.Client, _ []string) error {
	list, err := cl.Tokens(ctx)
	if err != nil {
		return err
	}
	if out.output == "json" {
		return out.json(list)
	}
	t := out.table("ID", "NAME", "KIND", "CREATED", "EXPIRES")
	for _, token := range list {
		kind := "token"
		if token.S3 {
			kind = "s3"
		} else if token.Join != "" {
			kind = "join"
		}
		t.row(token.ID, token.Name+token.Join, kind, timeText(token.Created), timeText(token.Expires))
	}
	return t.flush()
}
