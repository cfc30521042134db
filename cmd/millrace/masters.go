package main

import (
	"context"
	"errors"
	"strconv"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/gateway/health"
)

func newMastersCommand(a *app) *cobra.Command {
	c := &cobra.Command{Use: "masters", Short: "Manage the Raft group of masters"}
	c.AddCommand(
		a.withOutput(&cobra.Command{Use: "ls", Short: "List the masters, including those waiting to be added", RunE: a.withClient(listMasters)}),
		newMastersAddCommand(a),
		newMastersRemoveCommand(a),
		newMastersTransferCommand(a),
		newMastersBackupCommand(a),
		newMastersRestoreCommand(a),
		newMastersRecoverCommand(a),
	)
	return c
}

func listMasters(ctx context.Context, out *printer, cl *client.Client, _ []string) error {
	list, err := cl.Masters(ctx)
	if err != nil {
		return err
	}
	if out.output == "json" {
		return out.json(noNil(list))
	}
	t := out.table("ID", "ADDRESS", "RAFT", "STATE", "APPLIED", "VERSION")
	for _, m := range list {
		t.row(m.ID, m.Address, m.Raft, m.State, strconv.FormatUint(m.AppliedIndex, 10), health.VersionText(m.Version))
	}
	return t.flush()
}

func newMastersAddCommand(a *app) *cobra.Command {
	return newMastersChangeCommand(a, "add ID", "Add a waiting master as a voter; returns when it has caught up",
		func(ctx context.Context, cl *client.Client, id string) error { return cl.AddMaster(ctx, id) })
}

func newMastersRemoveCommand(a *app) *cobra.Command {
	return newMastersChangeCommand(a, "remove ID", "Remove a master from the group, even one that has lost its disk",
		func(ctx context.Context, cl *client.Client, id string) error { return cl.RemoveMaster(ctx, id) })
}

func newMastersTransferCommand(a *app) *cobra.Command {
	c := newMastersChangeCommand(a, "transfer [ID]", "Transfer leadership to ID, or to the most up-to-date master",
		func(ctx context.Context, cl *client.Client, id string) error { return cl.TransferLeadership(ctx, id) })
	c.Args = cobra.MaximumNArgs(1)
	return c
}

// newMastersChangeCommand is a command that changes the group.
func newMastersChangeCommand(a *app, use, short string, change func(context.Context, *client.Client, string) error) *cobra.Command {
	return &cobra.Command{
		Use:   use,
		Short: short,
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			cl, err := a.connect(cmd)
			if err != nil {
				return err
			}
			id := ""
			if len(args) > 0 {
				id = args[0]
			}
			return errors.Join(change(cmd.Context(), cl, id), cl.Close())
		},
	}
}
