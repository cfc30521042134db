package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/gateway/health"
)

func newWorkersCommand(a *app) *cobra.Command {
	c := &cobra.Command{Use: "workers", Short: "Manage workers"}
	c.AddCommand(
		a.withOutput(&cobra.Command{Use: "ls", Short: "List the workers", RunE: a.withClient(listWorkers)}),
		newWorkersChangeCommand(a, "drain", "Route new reads to other workers, so that this one can be stopped", (*client.Client).DrainWorker),
		newWorkersChangeCommand(a, "undrain", "Put a drained worker back into service", (*client.Client).UndrainWorker),
		newWorkersChangeCommand(a, "forget", "Remove a permanently lost worker from the cluster", (*client.Client).ForgetWorker),
	)
	return c
}

func listWorkers(ctx context.Context, out *printer, cl *client.Client, _ []string) error {
	st, err := cl.Status(ctx)
	if err != nil {
		return err
	}
	if out.output == "json" {
		return out.json(st.Workers)
	}
	t := out.table("ID", "ADDRESS", "DATA", "STATE", "DIRECTORIES", "USED", "CAPACITY", "VERSION")
	for _, w := range st.Workers {
		var used, capacity int64
		for _, d := range w.Tiers {
			used += d.UsedBytes
			capacity += d.CapacityBytes
		}
		t.row(w.ID, w.Address, w.DataAddress, w.State, countText(int64(len(w.Tiers))), sizeText(used), sizeText(capacity),
			health.VersionText(w.Version, w.State == "live" || w.State == "draining"))
	}
	return t.flush()
}

// newWorkersChangeCommand does something to each worker that is named, as far as
// that succeeds.
func newWorkersChangeCommand(a *app, name, short string, do func(*client.Client, context.Context, string) error) *cobra.Command {
	return &cobra.Command{
		Use:   name + " ID...",
		Short: short,
		Args:  cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, ids []string) error {
			cl, err := a.connect(cmd)
			if err != nil {
				return err
			}
			var failed error
			for _, id := range ids {
				failed = errors.Join(failed, do(cl, cmd.Context(), id))
			}
			return errors.Join(failed, cl.Close())
		},
	}
}
