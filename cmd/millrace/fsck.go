package main

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/gateway/document"
)

func newFsckCommand(a *app) *cobra.Command {
	var o client.FsckOptions
	c := &cobra.Command{
		Use:   "fsck [PATH]",
		Short: "Verify native and write=back files, and name those that cannot be read",
		Long: `Verifies the tree of the native and write=back files at and below PATH, and has the workers read
every copy of their segments from disk. Damaged copies are then replaced from good ones. Readers
and writers continue meanwhile, and Ctrl-C stops it. Objects in an under-store are not read, but
those that snapshots and clones are read from are looked up.

Without PATH it checks all such under-stores, and also finds records that no path leads to
and replicas on the workers' disks that belong to no segment. Each master then verifies its
own files, and the leader compares their states. A damaged master is rebuilt.

It exits 1 if a file cannot be read whole, or the tree is inconsistent. With -o json it prints
one object a line; the last has the kind "summary".`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && o.RemoveUnreferenced {
				return usagef("--remove-unreferenced takes no PATH: such replicas belong to none")
			}
			return a.withClient(func(ctx context.Context, out *printer, cl *client.Client, args []string) error {
				o.Path = strings.Join(args, "")
				return fsck(ctx, out, cl, o)
			}, []int{0}[:len(args)]...)(cmd, args)
		},
	}
	c.Flags().BoolVar(&o.Quick, "quick", false, "read no bytes, and go by what the masters know")
	c.Flags().BoolVar(&o.All, "all", false, "list all files with too few copies and all bad or unchecked replicas, not only the first 20")
	c.Flags().BoolVar(&o.RemoveUnreferenced, "remove-unreferenced", false, "delete the replicas that belong to no segment, if all files can be read")
	return a.withOutput(c)
}

func fsck(ctx context.Context, out *printer, cl *client.Client, o client.FsckOptions) error {
	listed := make(map[string]int64)
	ctx, shown := out.tally(ctx, "fsck")
	summary, err := cl.Fsck(ctx, o, func(f client.FsckFinding) error {
		shown.clear()
		if listed[f.Kind]++; out.output == "json" {
			return out.jsonLine(fsckFinding{f, document.RawPath(f.Path)})
		}
		_, err := fmt.Fprintf(out.stdout, "%-12s  %s\n", oneLine(strings.ReplaceAll(f.Kind, "_", " ")), oneLine(findingText(f)))
		return err
	})
	shown.clear()
	switch {
	case err != nil:
	case out.output == "json":
		err = out.jsonLine(fsckSummary{summary, "summary", summary.Sound()})
	default:
		_, err = io.WriteString(out.stdout, fsckText(&summary, o, listed))
	}
	if err == nil && !summary.Sound() {
		return errReported
	}
	return err
}

func findingText(f client.FsckFinding) string {
	workers := strings.Join(f.Workers, ", ")
	switch {
	case len(f.Ranges) > 0:
		var ranges []string
		rest := f.Bytes
		for _, r := range f.Ranges {
			ranges, rest = append(ranges, fmt.Sprintf("%d-%d", r.Offset, r.Offset+r.Length-1)), rest-r.Length
		}
		if rest > 0 {
			ranges = append(ranges, "...")
		}
		if workers != "" {
			workers = " (" + workers + ")"
		}
		return fmt.Sprintf("%s: %s at %s: %s%s", f.Path, plural(f.Bytes, "byte", "bytes"), strings.Join(ranges, ", "), f.Detail, workers)
	case f.Path != "":
		return f.Path + ": " + f.Detail
	case f.Segment != 0:
		return fmt.Sprintf("segment %d on worker %s: %s", f.Segment, workers, f.Detail)
	case workers != "":
		return "worker " + workers + ": " + f.Detail
	default:
		return f.Detail
	}
}

func fsckText(s *client.FsckSummary, o client.FsckOptions, listed map[string]int64) string {
	var b strings.Builder
	if len(listed) > 0 {
		b.WriteString("\n")
	}
	fmt.Fprintf(&b, "checked %s and %s", plural(s.Inodes, "inode", "inodes"), plural(s.Segments, "segment", "segments"))
	if !o.Quick {
		fmt.Fprintf(&b, "; read %s, the undamaged ones with %s", plural(s.ReadReplicas, "replica", "replicas"), sizeText(s.ReadBytes))
	}
	b.WriteString("\n")
	if s.EncodedSegments > 0 {
		fmt.Fprintf(&b, "%s encoded as Reed-Solomon 4+2, which saves %s\n", plural(s.EncodedSegments, "segment is", "segments are"), sizeText(s.SavedBytes))
	}
	if o.Path == "" && !s.TotalsChecked {
		b.WriteString("the totals for quotas were not verified, since the trees changed meanwhile\n")
	}
	unreferenced := "--remove-unreferenced frees the space"
	if s.RemovedReplicas > 0 {
		unreferenced = countText(s.RemovedReplicas) + " will be deleted, at the latest after master.backup_keep"
	} else if o.RemoveUnreferenced {
		unreferenced = "none was removed"
	}
	for _, line := range []struct{ kind, one, many, advice string }{
		{client.FsckInconsistent, "inconsistency in the tree", "inconsistencies in the tree", "keep this output, run fsck again, and back up the masters"},
		{client.FsckDamaged, "file is damaged", "files are damaged", "write each again, or remove it"},
		{client.FsckUnavailable, "file is unavailable", "files are unavailable", "start the workers that are down"},
		{client.FsckSuspect, "file may be damaged", "files may be damaged", "run fsck without --quick"},
		{client.FsckDegraded, "file has too few copies", "files have too few copies", "millrace status shows the repair"},
		{client.FsckBadReplica, "replica is damaged or missing", "replicas are damaged or missing", "the masters replace those that have a good copy"},
		{client.FsckUnchecked, "check got no answer", "checks got no answer", "millrace status shows which master, worker or under-store is down"},
		{client.FsckUnreferenced, "replica belongs to no segment", "replicas belong to no segment", unreferenced},
	} {
		if n := s.Found[line.kind]; n > listed[line.kind] && line.kind != client.FsckUnreferenced {
			fmt.Fprintf(&b, "%s (--all lists them): %s\n", plural(n, line.one, line.many), line.advice)
		} else if n > 0 {
			fmt.Fprintf(&b, "%s: %s\n", plural(n, line.one, line.many), line.advice)
		}
	}
	if s.Sound() {
		b.WriteString("the tree is consistent, and no file is known to be unreadable\n")
	}
	return b.String()
}

type fsckFinding struct {
	client.FsckFinding

	PathBase64 string `json:"path_base64,omitempty"`
}

type fsckSummary struct {
	client.FsckSummary

	Kind  string `json:"kind"`  // "summary"
	Sound bool   `json:"sound"` // the trees are consistent, and all files can be read
}
