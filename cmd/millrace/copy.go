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
	var maxDelete int64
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
			if maxDelete != -1 {
				if job.MaxDelete = &maxDelete; maxDelete < 0 || !job.Delete {
					return usagef("--max-delete needs --delete, and a number from 0 on")
				}
			}
			paths := pathArgs(args)
			if cmd.Flags().Changed("backup-dir") {
				if job.BackupDir == "" {
					return usagef("--backup-dir needs a path")
				}
				paths = append(paths, &job.BackupDir)
			}
			cl, err := a.connectToChange(cmd, paths...)
			if err != nil {
				return err
			}
			job.Source, job.Target = args[0], args[1]
			return errors.Join(runCopy(cmd.Context(), a.printer, cl, job, detach), cl.Close())
		},
	}
	f := c.Flags()
	f.BoolVar(&job.Delete, "delete", false, "remove from DST what SRC lacks, unless anything has failed or SRC has no file")
	f.Int64Var(&maxDelete, "max-delete", -1, "remove nothing, and fail, if --delete would remove more than `N` files; -1 is no limit")
	f.StringVar(&job.BackupDir, "backup-dir", "", "move what would be removed or replaced to `DIR`, in the under-store of DST")
	f.BoolVar(&job.IgnoreETags, "ignore-etags", false, "do not take the ETags of SRC for MD5 sums")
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
	if c.MaxDelete != nil {
		text += fmt.Sprint(" --max-delete ", *c.MaxDelete)
	}
	if c.BackupDir != "" {
		text += " --backup-dir " + c.BackupDir
	}
	if c.IgnoreETags {
		text += " --ignore-etags"
	}
	return text
}
