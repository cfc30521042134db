package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/loadjob"
)

func newJobsCommand(a *app) *cobra.Command {
	c := &cobra.Command{Use: "jobs", Short: "Manage load, copy and snapshot jobs"}
	c.AddCommand(
		a.withOutput(&cobra.Command{Use: "ls", Short: "List the jobs, newest first", RunE: a.withClient(listJobs)}),
		newJobsShowCommand(a),
		newJobsWatchCommand(a),
		newJobsSetCommand(a),
		newJobsRetryCommand(a),
		a.withOutput(&cobra.Command{Use: "schedules", Short: "List recurring loads, copies and snapshots", RunE: a.withClient(listSchedules)}),
		newJobCommand(a, "failures ID", "List the files that a job could not load or copy, with the reasons; -o json prints JSON Lines", listFailures),
		newJobCommand(a, "cancel ID", "Cancel a job or a schedule; what was loaded or copied stays", cancelJob),
	)
	return c
}

func listJobs(ctx context.Context, out *printer, cl *client.Client, _ []string) error {
	list, err := cl.Jobs(ctx)
	if err != nil {
		return err
	}
	if out.output == "json" {
		return out.json(noNil(list))
	}
	t := out.table("ID", "STATE", "FILES", "BYTES", "FAILED", "STARTED", "OWNER", "PATHS")
	for _, j := range list {
		t.row(j.ID, jobStateText(&j), countText(sumDone(j.Files))+"/"+countText(j.Files.Listed),
			sizeText(sumDone(j.Bytes))+"/"+sizeText(j.Bytes.Listed), countText(j.Files.Failed),
			timeText(j.Started), cmp.Or(j.Owner, "-"), subjectText(j.Copy, j.Snapshot, j.Paths, j.ListPaths))
	}
	return t.flush()
}

func newJobsShowCommand(a *app) *cobra.Command {
	var failedOnly bool
	c := newJobCommand(a, "show ID", "Show a job and the files that it could not load or copy", func(ctx context.Context, out *printer, cl *client.Client, id string) error {
		return showJob(ctx, out, cl, id, failedOnly)
	})
	c.Flags().BoolVar(&failedOnly, "failed", false, "print only the paths that failed, one per line")
	return c
}

func newJobsWatchCommand(a *app) *cobra.Command {
	return newJobCommand(a, "watch ID", "Show a job's progress until it ends", func(ctx context.Context, out *printer, cl *client.Client, id string) error {
		return followJob(ctx, out, cl, id, out.output == "json", nil)
	})
}

func newJobsRetryCommand(a *app) *cobra.Command {
	var detach bool
	c := newJobCommand(a, "retry ID", "Retry only the files that failed in a job", func(ctx context.Context, out *printer, cl *client.Client, id string) error {
		retry, err := cl.RetryJob(ctx, id)
		if err != nil {
			return err
		}
		return followOrDetach(ctx, out, cl, retry, detach, nil)
	})
	detachFlag(c.Flags(), &detach)
	return c
}

func newJobsSetCommand(a *app) *cobra.Command {
	var o client.LoadOptions
	var limits client.JobLimits
	c := newJobCommand(a, "set ID", "Change the limits of a running job or a schedule", func(ctx context.Context, out *printer, cl *client.Client, id string) error {
		if err := cl.SetJob(ctx, id, limits); err != nil || out.output != "json" {
			return err
		}
		return out.json(map[string]string{"id": id})
	})
	limitFlags(c.Flags(), &o)
	c.PreRunE = func(*cobra.Command, []string) error {
		if c.Flags().Changed("bandwidth") {
			limits.Bandwidth = &o.Bandwidth
		}
		if c.Flags().Changed("concurrency") {
			limits.Concurrency = new(int64(o.Concurrency))
		}
		if limits == (client.JobLimits{}) {
			return usagef("--bandwidth or --concurrency is needed")
		}
		if err := (*loadjob.Options)(&o).Validate(); err != nil {
			return usageError{err}
		}
		return nil
	}
	return c
}

func newJobCommand(a *app, use, short string, do func(context.Context, *printer, *client.Client, string) error) *cobra.Command {
	c := &cobra.Command{
		Use:   use,
		Short: short,
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			cl, err := a.connect(cmd)
			if err != nil {
				return err
			}
			return errors.Join(do(cmd.Context(), a.printer, cl, args[0]), cl.Close())
		},
	}
	a.outputFlag(c.Flags())
	return c
}

// jobStateText is the state of a job, with what it waits for.
func jobStateText(j *client.Job) string {
	if j.Waiting == "" {
		return j.State
	}
	return j.State + " (waiting for " + j.Waiting + ")"
}

// sumDone is what of the sums needs no more work.
func sumDone(s client.JobSums) int64 {
	return s.Loaded + s.AlreadyCached + s.Failed + s.Gone + s.NoRoom
}

func printJob(out *printer, j *client.Job) error {
	if out.output == "json" {
		return out.json(j)
	}
	t := out.table()
	t.row("job", j.ID)
	t.row("state", jobStateText(j))
	if j.Owner != "" {
		t.row("owner", j.Owner)
	}
	t.row("paths", subjectText(j.Copy, j.Snapshot, j.Paths, j.ListPaths))
	if options := loadOptionsText(j.Options); options != "" {
		t.row("options", options)
	}
	if j.Schedule != "" {
		t.row("schedule", j.Schedule)
	}
	t.row("files", sumsText(j, j.Files, countText))
	t.row("bytes", sumsText(j, j.Bytes, sizeText))
	if tooLarge(j) || j.Files.NoRoom > 0 {
		t.row("room", sizeText(j.RoomBytes)+" in the cache, "+sizeText(roomNeeded(j))+" needed")
	}
	t.row("started", timeText(j.Started))
	if j.Finished != nil {
		t.row("finished", timeText(*j.Finished)+" after "+j.Finished.Sub(j.Started).Round(time.Millisecond).String())
	}
	if j.LeftOut > 0 && j.Copy != nil {
		t.row("left out", plural(j.LeftOut, "snapshot or link", "snapshots or links"))
	} else if j.LeftOut > 0 {
		t.row("left out", plural(j.LeftOut, "name", "names")+" (not valid as a file path)")
	}
	if j.Error != "" {
		t.row("error", j.Error)
	}
	return t.flush()
}

func sumsText(j *client.Job, s client.JobSums, text func(int64) string) string {
	parts := []string{text(s.Listed) + " listed", text(s.Loaded) + " loaded", text(s.AlreadyCached) + " already cached"}
	if j.Copy != nil {
		parts[1], parts[2] = text(s.Loaded)+" copied", text(s.AlreadyCached)+" unchanged"
	} else if j.Snapshot != nil {
		parts = []string{parts[0], text(s.Loaded) + " done"}
	}
	if s.Failed > 0 {
		parts = append(parts, text(s.Failed)+" failed")
	}
	if s.Gone > 0 {
		parts = append(parts, text(s.Gone)+" gone")
	}
	if s.NoRoom > 0 {
		parts = append(parts, text(s.NoRoom)+" did not fit")
	}
	if s.Removed > 0 {
		parts = append(parts, text(s.Removed)+" removed")
	}
	return strings.Join(parts, ", ")
}

// subjectText says what a job or schedule is about. c and s are nil for a load.
func subjectText(c *client.CopySpec, s *client.SnapshotSpec, paths []string, listed int64) string {
	switch {
	case c != nil:
		return copyText(c)
	case s == nil:
		return pathsText(paths, listed)
	case s.Clone:
		return "clone " + s.Source + " to " + s.Target
	case s.Keep > 0:
		return fmt.Sprintf("snapshot %s to %s --keep %d", s.Source, s.Target, s.Keep)
	}
	return "snapshot " + s.Source + " to " + s.Target
}

// pathsText names the first paths of a load, which has listed more of them in a list.
func pathsText(paths []string, listed int64) string {
	const most = 10
	shown := paths[:min(len(paths), most)]
	switch more := int64(len(paths)-len(shown)) + listed; {
	case more == 0:
		return strings.Join(shown, " ")
	case len(shown) == 0:
		return "a list of " + plural(more, "path", "paths")
	default:
		return strings.Join(shown, " ") + " and " + countText(more) + " more"
	}
}
