package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"millrace/client"
	"millrace/internal/errs"
)

// followJob shows a job's progress until it ends, and names what fails as it comes.
// With stream, each state is an object a line on stdout, with the names that
// came since the one before. It fails unless every file is cached. list is
// where its paths are from, or nil.
func followJob(ctx context.Context, out *printer, cl *client.Client, id string, stream bool, list *loadList) error {
	var last client.Job
	p := out.progress("job " + id)
	names := namesOf(cl, id)
	var failed error
	for j, err := range cl.WatchJob(ctx, id) {
		var fresh []client.JobFailure
		if err == nil {
			fresh, err = names.follow(ctx, &j)
		}
		if err != nil {
			failed = err
			break
		}
		if tooLarge(&j) && (!tooLarge(&last) || last.State != j.State) {
			p.note(tooLargeText(&j))
		}
		if j.Waiting != "" && j.Waiting != last.Waiting {
			p.note("job " + id + " is waiting for " + j.Waiting)
		}
		last = j
		p.update(progressState{
			doneBytes: sumDone(j.Bytes), totalBytes: j.Bytes.Listed,
			doneFiles: sumDone(j.Files), totalFiles: j.Files.Listed, final: j.Final(),
		})
		if stream {
			if failed = out.jsonLine(jobDocument(&j, fresh, names.unnamed(&j))); failed != nil {
				break
			}
			continue
		}
		for _, f := range fresh {
			p.note(failureText(f) + list.origin(f.Path))
		}
	}
	p.end()
	if ctx.Err() != nil {
		_, _ = fmt.Fprintf(out.stderr, "no longer watching; job %s keeps running: see it with `millrace jobs show %s`, cancel it with `millrace jobs cancel %s`\n", id, id, id)
		return errReported
	}
	if failed != nil {
		return failed
	}
	if !last.Final() {
		return errs.E(errs.Unavailable, "watch job", id, errors.New("the watch ended before the job"))
	}
	if !stream {
		failed = printEnd(out, &last, names)
	}
	return cmp.Or(failed, outcome(&last))
}

// tooLarge reports whether a job under way has listed more than there is room for.
func tooLarge(j *client.Job) bool {
	return !j.Final() && j.RoomBytes > 0 && roomNeeded(j) > j.RoomBytes
}

func roomNeeded(j *client.Job) int64 { return j.Bytes.Listed * int64(max(j.Options.Replicas, 1)) }

func tooLargeText(j *client.Job) string {
	needs := sizeText(roomNeeded(j))
	if j.State == client.JobPlanning {
		needs = "at least " + needs
	}
	return fmt.Sprintf("millrace: warning: this load needs %s, and the cache has space for %s: only what fits is loaded", needs, sizeText(j.RoomBytes))
}

// printEnd describes a job that was followed to its end.
func printEnd(out *printer, j *client.Job, names *failedNames) error {
	unnamed := names.unnamed(j)
	if j.State == client.JobSucceeded && j.Files.Listed == 0 && loadOptionsText(j.Options) != "" {
		_, _ = fmt.Fprintln(out.stderr, "millrace: warning: there is no file at these paths, or none passes the filters")
	}
	if out.output == "json" {
		return out.json(jobDocument(j, names.known, unnamed))
	}
	err := printJob(out, j)
	if err == nil && unnamed > 0 {
		_, err = fmt.Fprintf(out.stderr, "millrace: %s\n", unnamedText(unnamed))
	}
	return err
}

// outcome is nil only when every file of the job is cached.
func outcome(j *client.Job) error {
	switch {
	case j.State == client.JobSucceeded && j.Files.Failed == 0:
		return nil
	case j.Error != "":
		return fmt.Errorf("job %s %s: %s", j.ID, j.State, j.Error)
	case j.Files.Failed > 0:
		return fmt.Errorf("job %s: %s could not be loaded", j.ID, plural(j.Files.Failed, "file", "files"))
	default:
		return fmt.Errorf("job %s %s", j.ID, j.State)
	}
}
