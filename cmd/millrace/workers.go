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
	forget := newWorkersChangeCommand(a, "forget", "Remove a permanently lost worker from the cluster", (*client.Client).ForgetWorker)
	forget.Long = `Removes a permanently lost worker from the cluster. Its replicas of native and write=back files
are replaced at once. A worker is refused if it is alive, or has the only good copy of a file's bytes.`
	c.AddCommand(
		a.withOutput(&cobra.Command{Use: "ls", Short: "List the workers", RunE: a.withClient(listWorkers)}),
		newWorkersDrainCommand(a),
		newWorkersChangeCommand(a, "undrain", "Put a drained worker back into service", (*client.Client).UndrainWorker),
		forget,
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
	head, native := []string{"ID", "ADDRESS", "DATA", "STATE", "DIRECTORIES", "USED", "CAPACITY", "VERSION"}, health.HasNative(st)
	if native {
		head = append(head, "REPLICAS", "STORED", "FREE", "FAILURE DOMAIN")
	}
	t := out.table(head...)
	for _, w := range st.Workers {
		var used, capacity int64
		for _, d := range w.Tiers {
			used += d.UsedBytes
			capacity += d.CapacityBytes
		}
		row := []string{
			w.ID, w.Address, w.DataAddress, w.State, countText(int64(len(w.Tiers))), sizeText(used), sizeText(capacity),
			health.VersionText(w.Version),
		}
		if d := w.Durable; native && d != nil {
			row = append(row, countText(d.Replicas), sizeText(d.StoredBytes), sizeText(d.FreeBytes), d.FailureDomain)
		} else if native {
			row = append(row, "-", "-", "-", "-")
		}
		t.row(row...)
	}
	return t.flush()
}

type workerChange func(*client.Client, context.Context, string) error

func newWorkersChangeCommand(a *app, name, short string, do workerChange) *cobra.Command {
	return &cobra.Command{
		Use:   name + " ID...",
		Short: short,
		Args:  cobra.MinimumNArgs(1),
		RunE: a.withClient(func(ctx context.Context, _ *printer, cl *client.Client, ids []string) error {
			return changeWorkers(ctx, cl, ids, do)
		}),
	}
}

// changeWorkers does something to each worker that is named, as far as that succeeds.
func changeWorkers(ctx context.Context, cl *client.Client, ids []string, do workerChange) (failed error) {
	for _, id := range ids {
		failed = errors.Join(failed, do(cl, ctx, id))
	}
	return failed
}
