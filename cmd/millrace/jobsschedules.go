package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"millrace/client"
	"millrace/internal/errs"
)

func listSchedules(ctx context.Context, out *printer, cl *client.Client, _ []string) error {
	list, err := cl.Schedules(ctx)
	if err != nil {
		return err
	}
	if out.output == "json" {
		return out.json(list)
	}
	t := out.table("ID", "REPEATED", "LAST JOB", "OWNER", "PATHS")
	for _, sc := range list {
		repeated := repeatText(sc.Every, sc.OnChange, sc.Next)
		if sc.Stopped != "" {
			repeated = "stopped: " + sc.Stopped
		} else if sc.Snapshot != nil && sc.Snapshot.Failure != "" {
			repeated += "; the last run failed: " + sc.Snapshot.Failure
		}
		t.row(sc.ID, repeated, cmp.Or(sc.LastJob, "-"), cmp.Or(sc.Owner, "-"),
			strings.TrimSpace(subjectText(sc.Copy, sc.Snapshot, sc.Paths, sc.ListPaths)+" "+loadOptionsText(sc.Options)))
	}
	return t.flush()
}

func repeatText(every string, onChange bool, next time.Time) string {
	var when []string
	if onChange {
		when = append(when, "on change")
	}
	if every != "" {
		when = append(when, fmt.Sprintf("by %q, next at %s", every, next.Local().Format(time.DateTime+" MST")))
	}
	return strings.Join(when, " and ")
}

// revokeGrant takes a grant back, and names the schedules that stop for that.
func revokeGrant(ctx context.Context, out *printer, cl *client.Client, args []string) error {
	before, _ := cl.Schedules(ctx) // only for the message: the revocation does not depend on it
	if err := cl.Revoke(ctx, args[0], args[1]); err != nil {
		return err
	}
	after, _ := cl.Schedules(ctx)
	for _, sc := range after {
		if sc.Stopped != "" && slices.ContainsFunc(before, func(b client.Schedule) bool { return b.ID == sc.ID && b.Stopped == "" }) {
			_, _ = fmt.Fprintf(out.stderr, "schedule %s of %s is stopped; remove it with `millrace jobs cancel %s`\n", sc.ID, sc.Owner, sc.ID)
		}
	}
	return nil
}

// cancelJob ends a job, or a schedule and the job that it has under way.
func cancelJob(ctx context.Context, out *printer, cl *client.Client, id string) error {
	last, err := cl.RemoveSchedule(ctx, id)
	switch kind := errs.KindOf(err); {
	case err == nil:
		_, _ = fmt.Fprintf(out.stderr, "job %s is not repeated any more\n", id)
		if id = last; id == "" { // it is not remembered
			return nil
		}
	case kind != errs.NotFound:
		return err
	}
	j, err := cl.CancelJob(ctx, id)
	if last != "" && errors.Is(err, errs.Invalid) { // it has ended by itself
		j, err = cl.Job(ctx, id)
	}
	switch {
	case err == nil:
		return printJob(out, &j)
	case last != "" && errors.Is(err, errs.NotFound): // long ago
		return nil
	}
	return err
}
