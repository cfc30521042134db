package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/client/transfer"
)

func newSnapshotCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "snapshot",
		Short: "Keep read-only copies of trees as they are now",
	}
	c.AddCommand(newSnapshotCreateCommand(a), newSnapshotLsCommand(a), newSnapshotRmCommand(a), newSnapshotDiffCommand(a))
	return c
}

func newSnapshotLsCommand(a *app) *cobra.Command {
	return a.withOutput(&cobra.Command{
		Use:   "ls [PATH]",
		Short: "List the snapshots and their schedules",
		Long: `Lists the snapshots at and below PATH, the oldest first, and the schedules that make them. It also
lists snapshots and clones that are being made or removed, and those that have failed lately.

SIZE is that of the files, not the space that removing the snapshot would free.`,
		Args: cobra.MaximumNArgs(1),
		RunE: a.withOptionalPath(func(ctx context.Context, cl *client.Client, p string) error {
			all, schedules, err := cl.Snapshots().List(ctx, p)
			if err != nil {
				return err
			} else if a.output == "json" {
				return a.json(snapshotList{noNil(schedules), noNil(all)})
			}
			return printSnapshots(a.printer, all, schedules)
		}),
	})
}

func printSnapshots(out *printer, all []client.Snapshot, schedules []client.SnapshotSchedule) error {
	t := out.table("PATH", "TIME", "FILES", "SIZE", "METHOD", "SOURCE", "STATE")
	for _, s := range all {
		state := s.State
		if s.Failure != "" {
			state += ": " + oneLine(s.Failure)
		} else if s.State == client.SnapshotCreating {
			state += ", " + percent(s.DoneBytes, s.Bytes)
		}
		t.row(printable(s.Path), timeText(s.Time), countText(s.Files), sizeText(s.Bytes), s.Method, printable(s.Source), state)
	}
	if err := t.flush(); err != nil || len(schedules) == 0 {
		return err
	}
	t = out.section("SCHEDULE", "EVERY", "KEEP", "NEXT", "SOURCE", "LAST FAILURE")
	for _, s := range schedules {
		keep := "all"
		if s.Keep > 0 {
			keep = strconv.Itoa(s.Keep)
		}
		t.row(printable(s.Path), printable(s.Every), keep, timeText(s.Next), printable(s.Source), cmp.Or(oneLine(s.Failure), "-"))
	}
	return t.flush()
}

func newSnapshotRmCommand(a *app) *cobra.Command {
	var schedule bool
	c := &cobra.Command{
		Use:   "rm PATH...",
		Short: "Remove snapshots, or end a schedule",
		Long: `Removes snapshots, or cancels a snapshot or clone that is being made. Files that are open stay
readable, and clones of the snapshot stay whole. Bytes that nothing else uses are freed some
seconds later. A clone is an ordinary directory: millrace rm -r removes it.`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			cl, err := a.connectToChange(cmd, pathArgs(args)...)
			if err != nil {
				return err
			}
			remove := cl.Snapshots().Remove
			if schedule {
				remove = cl.Snapshots().RemoveSchedule
			}
			for _, p := range args {
				err = errors.Join(err, remove(cmd.Context(), p))
			}
			return errors.Join(err, cl.Close())
		},
	}
	c.Flags().BoolVar(&schedule, "schedule", false, "end the schedule that makes snapshots in the directory PATH; they stay")
	return c
}

func newSnapshotDiffCommand(a *app) *cobra.Command {
	return a.withOutput(&cobra.Command{
		Use:   "diff A B",
		Short: "List what has changed from one tree to another",
		Long: `Lists what has changed from A to B. Each may be a snapshot, a clone, or their source as it is now.

  +  added
  -  removed; a rename is a removal and an addition
  M  modified: its bytes were written, or it is another link
  A  attributes: its mode, owner, extended attributes or time differ

It compares versions and reads no bytes, so a file that was written again with the same bytes
counts as modified. It exits 0 whether or not the trees differ.`,
		Args: cobra.ExactArgs(2),
		RunE: a.withClient(printDiff, 0, 1),
	})
}

func printDiff(ctx context.Context, out *printer, cl *client.Client, args []string) error {
	if out.output == "json" {
		list := jsonArray{w: out.stdout}
		if err := transfer.Diff(ctx, cl, args[0], args[1], func(d transfer.Difference) error { return list.add(d) }); err != nil {
			return err
		}
		return list.end()
	}
	signs := map[string]string{transfer.Added: "+", transfer.Removed: "-", transfer.Modified: "M", transfer.Attributes: "A"}
	return transfer.Diff(ctx, cl, args[0], args[1], func(d transfer.Difference) error {
		if d.Dir {
			d.Path += "/"
		}
		_, err := fmt.Fprintln(out.stdout, signs[d.Change], printable(d.Path))
		return err
	})
}

type snapshotList struct {
	Schedules []client.SnapshotSchedule `json:"schedules"`
	Snapshots []client.Snapshot         `json:"snapshots"`
}
