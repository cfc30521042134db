package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/internal/errs"
)

func newRecoveryCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "recovery",
		Short: "Recover files that were written through a mount but not uploaded",
		Long: `If an upload fails at close (which shells do not report), or a mount ends while a file is
open for writing, the worker keeps the file in its recovery directory. After an outage or a
refusal it stores a closed file by itself; others are kept for a day. On native and
write-back paths, a rewrite that was never closed leaves its other version. These commands
list, print, upload or discard such files.`,
	}
	var force bool
	store := newRecoveryActionCommand(a, "store", "Upload files to their paths; an append is added to the current file",
		func(ctx context.Context, cl *client.Client, f *client.RecoveryFile) error {
			err := cl.StoreRecoveryFile(ctx, f, force)
			if errors.Is(err, errs.Stale) {
				return errs.E(errs.Stale, "store", f.Path, errors.New("the file has been changed or removed since")).
					WithHint("--force replaces it with a whole file; `millrace recovery cat " + f.ID + "` prints what was written")
			} else if err == nil {
				_, err = fmt.Fprintln(a.stdout, "stored", printable(f.Path))
			}
			return err
		})
	store.Flags().BoolVarP(&force, "force", "f", false, "overwrite a newer version, and repeat an upload that may already have succeeded")
	c.AddCommand(
		a.withOutput(&cobra.Command{
			Use: "ls", Short: "List the recoverable files whose paths you may write",
			RunE: a.withClient(func(ctx context.Context, out *printer, cl *client.Client, _ []string) error {
				files, err := cl.RecoveryFiles(ctx)
				if out.output == "json" {
					return errors.Join(out.json(files), err)
				}
				return errors.Join(printRecovery(out.table(recoveryColumns("ID")...), files), err)
			}),
		}),
		store,
		newRecoveryActionCommand(a, "discard", "Remove files from the recovery directory",
			func(ctx context.Context, cl *client.Client, f *client.RecoveryFile) error {
				return cl.DiscardRecoveryFile(ctx, f)
			}),
		newRecoveryActionCommand(a, "cat", "Print the contents of files; for an append, only the appended bytes",
			func(ctx context.Context, cl *client.Client, f *client.RecoveryFile) error {
				return cl.CopyRecoveryFile(ctx, a.stdout, f)
			}),
	)
	return c
}

// newRecoveryActionCommand returns a command that does something to the files that it is given, and
// goes on behind one that fails.
func newRecoveryActionCommand(a *app, name, short string, do func(context.Context, *client.Client, *client.RecoveryFile) error) *cobra.Command {
	var all bool
	c := &cobra.Command{
		Use: name + " ID...", Short: short,
		Args: func(cmd *cobra.Command, args []string) error {
			if all {
				return cobra.NoArgs(cmd, args)
			}
			return cobra.MinimumNArgs(1)(cmd, args)
		},
		RunE: a.withClient(func(ctx context.Context, _ *printer, cl *client.Client, ids []string) (failed error) {
			files, unlisted := cl.RecoveryFiles(ctx)
			if all {
				failed = unlisted
				for i := range files {
					failed = errors.Join(failed, do(ctx, cl, &files[i]))
				}
			}
			for _, id := range ids {
				if i := slices.IndexFunc(files, func(f client.RecoveryFile) bool { return f.ID == id }); i >= 0 {
					failed = errors.Join(failed, do(ctx, cl, &files[i]))
				} else {
					missing := errs.E(errs.NotFound, name, id, errors.New("no recovery directory has it")).WithHint("`millrace recovery ls` shows the IDs")
					failed = errors.Join(failed, unlisted, missing)
				}
			}
			return failed
		}),
	}
	c.Flags().BoolVar(&all, "all", false, "apply to all files, oldest first")
	return c
}

// printUnstored is the part of the status that names some files of the recovery directories.
func printUnstored(out *printer, st *client.Status, named []client.RecoveryFile) error {
	if st.Counters.RecoveryFiles == 0 {
		return nil
	}
	if err := printRecovery(out.section(recoveryColumns("NOT STORED")...), named); err != nil {
		return err
	}
	_, err := fmt.Fprintf(out.stdout, "files that were written and not stored: %s; see `millrace recovery --help`\n", countText(st.Counters.RecoveryFiles))
	return err
}

func recoveryColumns(first string) []string {
	return []string{first, "PATH", "SIZE", "KEPT UNTIL", "BECAUSE"}
}

func printRecovery(t *table, files []client.RecoveryFile) error {
	for _, f := range files {
		size := sizeText(f.Size)
		if f.Append {
			size = "+" + size
		}
		until := "it is stored"
		if !f.Until.IsZero() {
			until = timeText(f.Until)
		}
		t.row(f.ID, f.Path, size, until, f.Reason)
	}
	return t.flush()
}
