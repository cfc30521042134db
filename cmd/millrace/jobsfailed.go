package main

import (
	"context"
	"errors"
	"fmt"

	"millrace/client"
	"millrace/gateway/document"
)

// failedNames are the names that a load job did not bring into the cache, as far
// as the masters know them.
type failedNames struct {
	from   *client.JobFailures
	known  []client.JobFailure
	failed int64 // of known; the others were left out
}

func namesOf(cl *client.Client, id string) *failedNames {
	return &failedNames{from: cl.JobFailures(id)}
}

// follow adds the names that came since the last call, and returns them.
func (n *failedNames) follow(ctx context.Context, j *client.Job) ([]client.JobFailure, error) {
	before := len(n.known)
	// At the end all are asked for: some of the known ones may have been loaded by another leader.
	for j.Final() && j.Files.Failed > 0 || n.failed < j.Files.Failed || int64(len(n.known))-n.failed < j.LeftOut {
		more, err := n.from.Next(ctx)
		if err != nil {
			return nil, err
		}
		if len(more) == 0 {
			break
		}
		for _, f := range more {
			if !f.LeftOut {
				n.failed++
			}
		}
		n.known = append(n.known, more...)
	}
	return n.known[before:], nil
}

// unnamed returns how many files failed whose names nobody knows any more. Until
// the job has ended more names may come: of what had not fitted yet.
func (n *failedNames) unnamed(j *client.Job) int64 {
	if !j.Final() {
		return 0
	}
	return max(j.Files.Failed-n.failed, 0)
}

// unnamedText says what to do about names that are lost.
func unnamedText(n int64) string {
	return fmt.Sprintf("%s cannot be listed: there were too many, or no reachable master has their names; load or copy the same paths again to do what is missing and list what fails",
		plural(n, "more failure", "more failures"))
}

func failureText(f client.JobFailure) string {
	if f.LeftOut {
		return fmt.Sprintf("millrace: warning: %s is left out: %s", oneLine(f.Path), oneLine(f.Error))
	}
	return fmt.Sprintf("millrace: %s: %s", oneLine(f.Path), oneLine(f.Error))
}

// jobJSON is a job with the names of what failed.
type jobJSON struct {
	*client.Job

	Failures []document.Failure `json:"failures"`
	Unnamed  int64              `json:"unnamed_failures"` // failures that Failures does not list
}

func jobDocument(j *client.Job, names []client.JobFailure, unnamed int64) jobJSON {
	doc := jobJSON{Job: j, Failures: make([]document.Failure, 0, len(names)), Unnamed: unnamed}
	for _, f := range names {
		doc.Failures = append(doc.Failures, document.FailureOf(f))
	}
	return doc
}

// showJob prints a job with all names; with failedOnly the paths that failed
// alone, one a line.
func showJob(ctx context.Context, out *printer, cl *client.Client, id string, failedOnly bool) error {
	j, err := cl.Job(ctx, id)
	if err != nil {
		return err
	}
	names := namesOf(cl, id)
	if _, err := names.follow(ctx, &j); err != nil {
		return err
	}
	unnamed := names.unnamed(&j)
	switch {
	case failedOnly:
		return printFailed(out, names, unnamed)
	case out.output == "json":
		return out.json(jobDocument(&j, names.known, unnamed))
	}
	if err := printJob(out, &j); err != nil {
		return err
	}
	if len(names.known) > 0 {
		title := "NOT LOADED"
		if j.Copy != nil {
			title = "NOT COPIED"
		}
		t := out.section(title, "REASON")
		for _, f := range names.known {
			t.row(f.Path, f.Error)
		}
		if err := t.flush(); err != nil {
			return err
		}
	}
	if unnamed > 0 {
		_, err = fmt.Fprintf(out.stderr, "millrace: %s\n", unnamedText(unnamed))
	}
	return err
}

func printFailed(out *printer, names *failedNames, unnamed int64) error {
	var failed []client.JobFailure
	for _, f := range names.known {
		if !f.LeftOut {
			failed = append(failed, f)
		}
	}
	var err error
	if out.output == "json" {
		err = out.json(jobDocument(nil, failed, unnamed).Failures)
	} else {
		for _, f := range failed {
			if _, err = fmt.Fprintln(out.stdout, printable(f.Path)); err != nil {
				break
			}
		}
	}
	if err == nil && unnamed > 0 {
		err = errors.New(unnamedText(unnamed)) // a script must not take the list for complete
	}
	return err
}

// listFailures prints the names of a job with their reasons, as the masters give them.
func listFailures(ctx context.Context, out *printer, cl *client.Client, id string) error {
	j, err := cl.Job(ctx, id)
	if err != nil {
		return err
	}
	unnamed := j.Files.Failed
	for names := cl.JobFailures(id); ; {
		more, err := names.Next(ctx)
		if err != nil {
			return err
		}
		if len(more) == 0 {
			break
		}
		for _, f := range more {
			if !f.LeftOut {
				unnamed--
			}
			if err := printFailure(out, f); err != nil {
				return err
			}
		}
	}
	if j.Final() && unnamed > 0 {
		return errors.New(unnamedText(unnamed))
	}
	return nil
}

func printFailure(out *printer, f client.JobFailure) error {
	if out.output == "json" {
		return out.jsonLine(document.FailureOf(f))
	}
	if f.LeftOut {
		f.Error = "left out: " + f.Error
	}
	_, err := fmt.Fprintf(out.stdout, "%s\t%s\n", printable(f.Path), oneLine(f.Error))
	return err
}
