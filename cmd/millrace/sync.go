package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"millrace/client"
)

// syncNames is how many files of each kind the text names.
const syncNames = 20

func newSyncCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "sync PATH...",
		Short: "Pick up changes in the under-store now, and invalidate cached metadata",
		Long: `Lists a file or tree in the under-store again, and reports what was added, changed and
removed. Cached data of unchanged files is kept.

It returns when every connected mount and gateway has invalidated its cached metadata for
the path. Any that has not confirmed within 5s (master.sync_patience) is reported, and the
command exits 1.`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.forEachPath(cmd, args, func(cl *client.Client, f *failures, p string) error {
				ctx, shown := a.tally(cmd.Context(), "sync "+p)
				synced, err := cl.Sync(ctx, p)
				shown.clear()
				if err != nil {
					return err
				}
				defer reportSyncFailures(f, &synced)
				if a.output == "json" {
					return a.jsonLine(synced)
				}
				_, err = io.WriteString(a.stdout, syncText(&synced))
				return err
			})
		},
	}
	a.outputFlag(c.Flags())
	return c
}

func syncText(s *client.Synced) string {
	var b strings.Builder
	name := func(kind string, count int64, paths []string) {
		paths = paths[:min(len(paths), syncNames)]
		for _, p := range paths {
			fmt.Fprintf(&b, "%-8s %s\n", kind, printable(p))
		}
		if more := count - int64(len(paths)); more > 0 {
			fmt.Fprintf(&b, "%-8s %d more (-o json names up to 10,000)\n", kind, more)
		}
	}
	name("added", s.Added, s.AddedPaths)
	name("changed", s.Changed, s.ChangedPaths)
	name("removed", s.Removed, s.RemovedPaths)
	fmt.Fprintf(&b, "synced %s: %s, %d added, %d changed, %d removed; confirmed by %d of %d mounts and gateways\n",
		printable(s.Path), plural(s.Files, "file", "files"), s.Added, s.Changed, s.Removed, s.Heard, s.Heard+len(s.Silent))
	switch {
	case s.Uncompared > 0:
		fmt.Fprintf(&b, "the master had no earlier metadata for %s, so more may have changed\n", plural(s.Uncompared, "file", "files"))
	case !s.SinceSync:
		b.WriteString("the master knows no earlier sync of this path, and compared with its metadata cache\n")
	}
	return b.String()
}

// reportSyncFailures reports what a sync could not list, and who did not confirm it.
func reportSyncFailures(f *failures, s *client.Synced) {
	for _, failure := range s.Failures {
		f.add(fmt.Errorf("%s was not compared: %s", failure.Path, failure.Reason))
	}
	for _, name := range s.Silent {
		f.add(fmt.Errorf("%s has not confirmed the sync of %s, and may show old data until it does: check that its process is running", name, s.Path))
	}
	for _, id := range s.SilentMasters {
		f.note("millrace: warning: master " + oneLine(id) + " does not answer; mounts that are still connected to it get the invalidation when they reach another master")
	}
}
