package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/gateway/health"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/internal/text"
	"millrace/internal/wait"
)

// drainPoll is the pause between two looks at a drain. The leader counts replicas about once a second.
const drainPoll = 500 * time.Millisecond

func newWorkersDrainCommand(a *app) *cobra.Command {
	var limit size.Duration
	c := &cobra.Command{
		Use:   "drain ID...",
		Short: "Move a worker's reads and replicas to other workers, so that it can be removed",
		Long: `Routes new reads and writes to other workers, and moves the worker's replicas of native and
write=back files to them. That takes as many other failure domains as the files have copies.
"workers ls" shows the replicas that are left. Such files also move while they are open for writing;
under write=through they stay until they are closed. After --wait, stopping the worker harms nobody.`,
		Args: cobra.MinimumNArgs(1),
		RunE: a.withClient(func(ctx context.Context, out *printer, cl *client.Client, ids []string) error {
			if err := changeWorkers(ctx, cl, ids, (*client.Client).DrainWorker); err != nil || limit <= 0 {
				return err
			}
			ctx, cancel := context.WithTimeout(ctx, limit.Std())
			defer cancel()
			return awaitDrained(ctx, out, cl.Status, ids)
		}),
	}
	c.Flags().Var(&limit, "wait", "wait up to this long until the worker has no replica and no open file, then fail")
	return c
}

// awaitDrained returns when the workers have no replicas and no open files. It warns once of each thing that holds them up.
func awaitDrained(ctx context.Context, out *printer, status func(context.Context) (*client.Status, error), ids []string) error {
	var why error
	warned := make(map[string]bool)
	for {
		st, err := status(ctx)
		if err == nil {
			if why = errors.Join(replicasLeft(st, ids), writersLeft(st, ids)); why == nil {
				return nil
			}
			for _, obstacle := range drainObstacles(st) {
				if !warned[obstacle] {
					warned[obstacle] = true
					out.warn(errors.New(obstacle))
				}
			}
		} else if why == nil || ctx.Err() == nil {
			why = err
		}
		if err := wait.For(ctx, drainPoll); errors.Is(err, context.Canceled) {
			return err
		} else if err != nil {
			return errs.E(errs.Timeout, "wait for the drain", "", why).WithHint("the drain continues; millrace doctor says what holds it up")
		}
	}
}

// replicasLeft returns nil if the workers are drained, or forgotten.
func replicasLeft(st *client.Status, ids []string) (left error) {
	if !health.HasNative(st) {
		return nil
	}
	for _, w := range st.Workers {
		switch d := w.Durable; {
		case !slices.Contains(ids, w.ID) || d != nil && d.Drained:
		case d == nil || d.Replicas == 0:
			left = errors.Join(left, fmt.Errorf("no leader has counted the replicas of worker %s since its drain", w.ID))
		default:
			left = errors.Join(left, fmt.Errorf("worker %s still has %s (%s)", w.ID, text.Plural(d.Replicas, "replica", "replicas"), sizeText(d.StoredBytes)))
		}
	}
	return left
}

// writersLeft returns nil if no file is written through the workers. Stopping one that is down changes nothing.
func writersLeft(st *client.Status, ids []string) (left error) {
	for _, w := range st.Workers {
		switch {
		case !slices.Contains(ids, w.ID) || w.State == "lost":
		case w.OpenFiles > 0:
			left = errors.Join(left, fmt.Errorf("worker %s still has %s open for writing", w.ID, text.Plural(w.OpenFiles, "file", "files")))
		case w.TakesWrites && w.State != "suspect":
			left = errors.Join(left, fmt.Errorf("worker %s has not confirmed its drain", w.ID))
		}
	}
	return left
}

func drainObstacles(st *client.Status) (all []string) {
	if st.Native == nil {
		return nil
	}
	for _, u := range st.Native.UFS {
		if u.Segments > 0 && u.FailureDomains < u.Copies {
			all = append(all, fmt.Sprintf("the replicas of %s cannot move: %s; add a worker, or lower copies with millrace ufs set", u.Path, health.DomainsText(u)))
		}
	}
	return all
}
