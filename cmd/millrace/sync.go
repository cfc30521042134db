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
		Short: "Look at the under-store again now, and tell all mounts",
		Long: `List a file or tree again, and say what was added, changed and removed.

It returns when every connected mount and gateway has dropped what it believed of the
path. Those that have not after 5 s (master.sync_patience) are named, and the exit
status is 1. Cached data of files that did not change stays.`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.forEachPath(cmd, args, func(cl *client.Client, f *failures, p string) error {
				synced, err := cl.Sync(cmd.Context(), p)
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
	fmt.Fprintf(&b, "synced %s: %s, %d added, %d changed, %d removed; heard by %d of %d mounts and gateways\n",
		printable(s.Path), plural(s.Files, "file", "files"), s.Added, s.Changed, s.Removed, s.Heard, s.Heard+len(s.Silent))
	switch {
	case s.Uncompared > 0:
		fmt.Fprintf(&b, "the master had no earlier knowledge of %s, so more may have changed\n", plural(s.Uncompared, "file", "files"))
	case !s.SinceSync:
		b.WriteString("the master knows no earlier sync of this path, and compared with what it last saw for readers\n")
	}
	return b.String()
}

// reportSyncFailures names what a sync could not list, and whom it did not reach.
func reportSyncFailures(f *failures, s *client.Synced) {
	for _, failure := range s.Failures {
		f.add(fmt.Errorf("%s was not compared: %s", failure.Path, failure.Reason))
	}
	for _, name := range s.Silent {
		f.add(fmt.Errorf("%s has not confirmed the sync of %s, and may show old data until it does: see whether its process runs", name, s.Path))
	}
	for _, id := range s.SilentMasters {
		f.note("millrace: warning: master " + oneLine(id) + " does not answer; mounts that are still connected to it hear of the sync when they reach another")
	}
}
