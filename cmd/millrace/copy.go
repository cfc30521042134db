package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/loadjob"
)

func newCopyCommand(a *app) *cobra.Command {
	var job client.Copy
	var detach bool
	c := &cobra.Command{
		Use:   "copy SRC DST",
		Short: "Copy a tree to a writable under-store, and show the progress",
		Long: `Has the workers make DST a copy of SRC, which is a directory or a file. Only what has changed
since the last copy is sent, and nothing is cached. Modes, owners, times and links come back
when a copy is copied back.

Exits 0 only if DST has every file at the end. Ctrl-C stops the progress display; the job
keeps running.`,
		Example: "  millrace copy /scratch /backup/scratch --delete --every @daily --detach\n" +
			"  millrace copy /backup/scratch/runs/7 /scratch/restored",
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			err := (*loadjob.Options)(&job.Options).Validate()
			if err == nil && cmd.Flags().Changed("every") {
				_, err = loadjob.Next(job.Every, time.Now())
			}
			if err != nil {
				return usageError{err}
			}
			cl, err := a.connectToChange(cmd, pathArgs(args)...)
			if err != nil {
				return err
			}
			job.Source, job.Target = args[0], args[1]
			return errors.Join(runCopy(cmd.Context(), a.printer, cl, job, detach), cl.Close())
		},
	}
	f := c.Flags()
	f.BoolVar(&job.Delete, "delete", false, "remove from DST what SRC lacks, unless SRC could not be listed completely")
	f.StringVar(&job.Every, "every", "", "copy now, and again at the times of a `CRON` expression, in UTC unless it begins with CRON_TZ=ZONE")
	f.BoolVar(&job.Options.Verify, "verify", false, "read and compare all data of both sides, also of unchanged files; copy what differs")
	filterFlags(f, &job.Options)
	limitFlags(f, &job.Options)
	detachFlag(f, &detach)
	a.outputFlag(f)
	return c
}

func runCopy(ctx context.Context, out *printer, cl *client.Client, job client.Copy, detach bool) error {
	id, err := cl.StartCopy(ctx, job)
	if err != nil {
		return err
	}
	if job.Every != "" {
		next, _ := loadjob.Next(job.Every, time.Now()) // it was checked
		_, _ = fmt.Fprintf(out.stderr, "this copy is repeated %s; stop it with `millrace jobs cancel %s`\n", repeatText(job.Every, false, next), id)
	}
	return followOrDetach(ctx, out, cl, id, detach, nil)
}

// copyText names the two sides of a copy.
func copyText(c *client.CopySpec) string {
	text := "copy " + c.Source + " to " + c.Target
	if c.Delete {
		text += " --delete"
	}
	return text
}
