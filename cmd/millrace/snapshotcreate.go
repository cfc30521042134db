package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"millrace/client"
)

const snapshotSources = `If SRC is in a native under-store, DST must be in the same one. It shows one instant while writers
continue, and shares all bytes with SRC. Snapshots below SRC are left out.

If SRC is in another under-store, DST is a version of that data set, in any native under-store.
In a bucket with versioning it names the objects' versions, and copies nothing. Otherwise the bytes
are copied into the cluster. The command says which, and what that costs, before it begins.

Ctrl-C stops the wait, not the job; millrace snapshot rm DST cancels that.`

func newSnapshotCreateCommand(a *app) *cobra.Command {
	m := &snapshotMaker{}
	c := m.command(a, &cobra.Command{
		Use:   "create SRC DST",
		Short: "Make a read-only copy of a tree or of a data set",
		Long: "Makes DST, which must not exist, a read-only copy of the directory or file SRC.\n\n" + snapshotSources + `

With --every, DST is a directory in which a snapshot is made now and at those times, each named by
its time in UTC. Repeat the command to change --every or --keep.`,
		Example: `  millrace snapshot create /data/train /scratch/versions/2026-12
  millrace snapshot create /scratch/home /scratch/.snapshots/home --every @hourly --keep 24`,
	})
	c.Flags().StringVar(&m.Every, "every", "", "repeat it at the times of a `CRON` expression, such as \"0 3 * * *\" or \"@every 6h\"")
	c.Flags().IntVar(&m.Keep, "keep", 0, "with --every: keep the last `N` snapshots, and remove older ones (default: all)")
	return c
}

func newCloneCommand(a *app) *cobra.Command {
	m := &snapshotMaker{Clone: true}
	return m.command(a, &cobra.Command{
		Use:   "clone SRC DST",
		Short: "Make a writable copy of a tree, which shares its bytes unless they are in a bucket without versioning",
		Long: "Makes DST, which must not exist, a copy of the directory or file SRC that can be written.\n" +
			"To roll back, clone a snapshot and rename the clone.\n\n" + snapshotSources,
		Example: "  millrace clone /scratch/env /scratch/env-try",
	})
}

// snapshotMaker is what snapshot create and clone were told.
type snapshotMaker struct {
	client.SnapshotOptions

	copy, noCopy, dryRun bool
}

func (m *snapshotMaker) command(a *app, c *cobra.Command) *cobra.Command {
	c.Args = func(cmd *cobra.Command, args []string) error {
		switch {
		case m.copy && m.noCopy:
			return errors.New("--copy and --no-copy exclude each other")
		case cmd.Flags().Changed("keep") && (m.Every == "" || m.Keep < 1):
			return errors.New("--keep needs --every, and a number from 1 on")
		}
		return cobra.ExactArgs(2)(cmd, args)
	}
	c.RunE = func(cmd *cobra.Command, args []string) error {
		cl, err := a.connectToChange(cmd, pathArgs(args)...)
		if err != nil {
			return err
		}
		return errors.Join(m.run(cmd.Context(), a.printer, cl, args[0], args[1]), cl.Close())
	}
	c.Flags().BoolVar(&m.copy, "copy", false, "copy the bytes of objects also if their bucket keeps versions")
	c.Flags().BoolVar(&m.noCopy, "no-copy", false, "never copy objects: without versions, those that are replaced or deleted cannot be read any more")
	c.Flags().BoolVarP(&m.dryRun, "dry-run", "n", false, "only say how it would be made")
	return a.withOutput(c)
}

func (m *snapshotMaker) run(ctx context.Context, out *printer, cl *client.Client, source, target string) error {
	if m.copy {
		m.Method = client.MethodCopy
	}
	plan, err := cl.Snapshots().Plan(ctx, source, target, m.SnapshotOptions)
	if err != nil {
		return err
	}
	if m.noCopy && plan.Method == client.MethodCopy {
		plan.Method = client.MethodReference
	}
	if err := m.explain(ctx, out, cl, source, plan); err != nil {
		return err
	} else if m.dryRun && out.output == "json" {
		return out.json(plan)
	} else if m.dryRun {
		return nil
	}
	progress := out.progress(printable(target))
	m.Method, m.Progress = plan.Method, func(s client.Snapshot) {
		progress.update(progressState{doneBytes: s.DoneBytes, totalBytes: s.Bytes, doneFiles: s.DoneFiles, totalFiles: s.Files})
	}
	made, err := cl.Snapshots().Create(ctx, source, target, m.SnapshotOptions)
	if err == nil && isTerminal(out.stderr) {
		progress.update(progressState{made.Bytes, made.Bytes, made.Files, made.Files, true})
	}
	if progress.end(); err != nil && made.State == client.SnapshotCreating {
		return fmt.Errorf("%w\nthe cluster keeps making %s: see millrace snapshot ls", err, printable(made.Path))
	} else if err != nil {
		return err
	}
	return printMade(out, made)
}

// explain says how the copy gets its bytes, and what that costs.
func (m *snapshotMaker) explain(ctx context.Context, out *printer, cl *client.Client, source string, plan client.SnapshotPlan) error {
	var text string
	switch plan.Method {
	case client.MethodShare:
		if !m.dryRun {
			return nil
		}
		text = "its bytes are shared, and none is copied"
	case client.MethodVersions:
		text = "the bucket keeps versions, so the objects are named by their version IDs, and no byte is copied.\n" +
			"The bucket keeps charging for the versions that are replaced or deleted. A lifecycle rule that expires them\n" +
			"makes their files unreadable; --copy protects against that"
	case client.MethodReference:
		text = plan.Reason + ", and nothing is copied: a file cannot be read any more once its object is replaced or deleted"
	default:
		u, err := cl.UsageWith(ctx, source, client.UsageOptions{LeftOut: func(client.LeftOut) {}})
		if err != nil {
			return err
		}
		if plan.Reason != "" {
			text = plan.Reason + ", so "
		}
		text += fmt.Sprintf("%s with %s will be copied into the cluster.\nThat reads the %s that are not cached, and takes %s of the workers' disks (%s)",
			plural(u.Files, "file", "files"), sizeText(u.Bytes), sizeText(u.Bytes-u.CachedBytes),
			sizeText(u.Bytes*int64(plan.Copies)), plural(int64(plan.Copies), "copy", "copies"))
	}
	_, err := fmt.Fprintf(out.stderr, "%s: %s.\n", printable(source), text)
	return err
}

func printMade(out *printer, s client.Snapshot) error {
	if out.output == "json" {
		return out.json(s)
	}
	_, err := fmt.Fprintf(out.stdout, "%s: %s, %s\n", printable(s.Path), plural(s.Files, "file", "files"), sizeText(s.Bytes))
	return err
}
