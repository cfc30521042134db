package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/internal/size"
	"millrace/internal/wait"
)

func newTopCommand(a *app) *cobra.Command {
	interval, count := size.Duration(2*time.Second), 0
	c := &cobra.Command{
		Use:   "top [MOUNT]",
		Short: "Show live throughput and hit ratio",
		Long: `Shows live throughput and hit ratio, for the cluster and for each worker.

MOUNT selects the cluster by one of its mount points. On a terminal the screen is
redrawn until q or Ctrl-C. Otherwise, or with --count, reports are printed in sequence.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if interval.Std() < 100*time.Millisecond || count < 0 {
				return usagef("want an --interval of at least 100ms, and a --count of 0 or more")
			}
			cl, err := a.connect(cmd, pathArgs(args)...)
			if err != nil {
				return err
			}
			defer cl.Close()
			ctx, quit := context.WithCancel(cmd.Context())
			defer quit()
			t := &topWatch{client: cl}
			first := t.next(ctx)
			if first.err != nil {
				return first.err
			}
			show := func(f *topFrame) error { return printTop(a.printer, f) }
			if a.output != "json" && count == 0 && isTerminal(a.stdout) && a.environ.Get("TERM") != "dumb" {
				screen := openScreen(ctx, cmd.InOrStdin(), a.stdout, quit)
				defer screen.close()
				show = func(f *topFrame) error { return screen.draw(f.text()) }
				if err := show(first); err != nil {
					return err
				}
			}
			return t.run(ctx, interval.Std(), count, show)
		},
	}
	c.Flags().Var(&interval, "interval", "time between reports")
	c.Flags().IntVarP(&count, "count", "n", 0, "exit after `N` reports")
	a.outputFlag(c.Flags())
	return c
}

func printTop(out *printer, f *topFrame) error {
	if out.output == "json" {
		return out.jsonLine(f)
	}
	_, err := fmt.Fprintln(out.stdout, f.text())
	return err
}

// topWatch makes reports from the differences between a cluster's statuses.
type topWatch struct {
	client *client.Client
	last   *client.Status
	lastAt time.Time
}

// run shows reports until ctx ends or count is reached, also while no master answers.
func (t *topWatch) run(ctx context.Context, interval time.Duration, count int, show func(*topFrame) error) error {
	for n := 1; wait.For(ctx, interval) == nil; n++ {
		f := t.next(ctx)
		if ctx.Err() != nil {
			break
		}
		if err := show(f); err != nil || n == count {
			return errors.Join(err, f.err)
		}
	}
	return nil //nolint:nilerr // it was told to stop
}

func (t *topWatch) next(ctx context.Context) *topFrame {
	// Asking for the jobs first leads the client to the leader, and only its status has the
	// counters of mounts and programs.
	jobs, jobsErr := t.client.Jobs(ctx)
	st, err := t.client.Status(ctx)
	now := time.Now()
	if err != nil {
		return &topFrame{Time: now, Problems: []string{errorText(err)}, err: err}
	}
	f := newTopFrame(cmp.Or(t.last, st), st, now.Sub(t.lastAt))
	f.Time, t.last, t.lastAt = now, st, now
	f.Jobs = slices.DeleteFunc(jobs, func(j client.Job) bool { return j.Final() })
	if jobsErr != nil && st.Leader != "" {
		f.Problems = append(f.Problems, errorText(jobsErr))
	}
	return f
}

// text returns the report for people.
func (f *topFrame) text() string {
	var b bytes.Buffer
	state := "serves reads"
	if !f.Serving {
		state = "DOES NOT SERVE READS"
	}
	if f.err != nil {
		state = "NO ANSWER"
	} else if f.Leader != "" {
		state += ", leader " + printable(f.Leader)
	}
	fmt.Fprintf(&b, "millrace %s  %s\n", f.Time.Format(time.TimeOnly), state)
	for _, p := range f.Problems {
		fmt.Fprintln(&b, "! "+printable(p))
	}
	if f.err == nil {
		_ = f.tables(&printer{stdout: &b}) // a buffer takes everything
	}
	return b.String()
}

func (f *topFrame) tables(out *printer) error {
	rate := func(v float64) string { return sizeText(int64(v)) + "/s" }
	often := func(v float64) string { return fmt.Sprintf("%.1f/s", v) }
	t := out.section()
	t.row("served", rate(f.Served+f.Passed), "hit ratio", f.hitText())
	t.row("fetched", rate(f.Fetched), "under-store requests", often(f.Requests))
	t.row("saved", rate(max(f.Served+f.Passed-f.Fetched, 0)), "opens by passthrough", often(f.Passthrough))
	t.row("evicted", rate(f.Evicted), "opens copied", often(f.Copied))
	err := t.flush()
	if len(f.Jobs) > 0 {
		t = out.section("JOB", "STATE", "CACHED", "LISTED", "FAILED FILES")
		for _, j := range f.Jobs {
			t.row(j.ID, j.State, sizeText(j.Bytes.Loaded+j.Bytes.AlreadyCached), sizeText(j.Bytes.Listed), countText(j.Files.Failed))
		}
		err = errors.Join(err, t.flush())
	}
	if len(f.WriteBack) > 0 {
		t = out.section("WRITE-BACK", "PENDING", "SIZE", "OLDEST", "UPLOADED")
		for _, b := range f.WriteBack {
			t.row(b.Path, countText(b.Changes), sizeText(b.Bytes), oldestText(&b.Backlog), rate(b.Uploaded))
		}
		err = errors.Join(err, t.flush())
	}
	t = out.section("WORKER", "STATE", "SERVED", "HITS", "FETCHED", "USED", "CAPACITY")
	for _, w := range f.Workers {
		t.row(w.Address, w.State, rate(w.Served), w.hitText(), rate(w.Fetched), sizeText(w.Used), sizeText(w.Capacity))
	}
	return errors.Join(err, t.flush())
}
