package main

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/gateway/document"
)

func newDuCommand(a *app) *cobra.Command {
	var cached bool
	c := &cobra.Command{
		Use:   "du PATH...",
		Short: "Show the number and total size of the files under a path",
		Args:  cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			cl, err := a.connect(cmd, pathArgs(args)...)
			if err != nil {
				return err
			}
			f := a.failures()
			var list []document.Usage
			f.each(cmd.Context(), cl, args, func(p string) error {
				u, err := f.usage(cmd.Context(), a.printer, cl, p)
				var held client.RulesInForce
				if err == nil && (cached || a.output == "json") {
					held, err = cl.RulesAt(cmd.Context(), p)
				}
				if cached && u.Partial {
					f.partlyCached(p)
				}
				if err == nil {
					list = append(list, document.UsageOf(u, held))
				}
				return err
			})
			f.add(printUsage(a.printer, list, cached))
			f.add(cl.Close())
			return f.end()
		},
	}
	c.Flags().BoolVar(&cached, "cached", false, "also show how much is cached and pinned, and which rules apply")
	a.outputFlag(c.Flags())
	return c
}

// usage sums what is at and below a path, and names what the sum lacks.
func (f *failures) usage(ctx context.Context, out *printer, cl *client.Client, p string) (client.Usage, error) {
	failed, leftOut := int64(0), int64(0)
	ctx, shown := out.tally(ctx, "du "+p)
	u, err := cl.UsageWith(ctx, p, client.UsageOptions{LeftOut: func(o client.LeftOut) {
		shown.clear()
		f.skipped(o)
		if o.Failed {
			failed++
		} else {
			leftOut++
		}
	}})
	shown.clear()
	u.Path = p
	f.unnamed(p, u.Failed-failed, u.LeftOut-leftOut)
	return u, err
}

// partlyCached says that the cached bytes of a path lack those of a worker.
func (f *failures) partlyCached(p string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.note("millrace: " + oneLine(p) + ": a worker did not answer, so more may be cached; see millrace status")
}

// printUsage prints one sum as an object, several as one object a line.
func printUsage(out *printer, list []document.Usage, cached bool) error {
	if len(list) == 0 {
		return nil
	}
	if out.output == "json" {
		for _, u := range list {
			if err := out.jsonLine(u); err != nil {
				return err
			}
		}
		return nil
	}
	head := []string{"FILES", "BYTES", "SIZE", "PATH"}
	if cached {
		head = []string{"FILES", "BYTES", "SIZE", "CACHED", "", "PATH"}
	}
	copied := cached && slices.ContainsFunc(list, func(u document.Usage) bool { return u.CopyBytes > 0 })
	if copied {
		head = slices.Insert(head, len(head)-1, "COPIES")
	}
	ruled := slices.ContainsFunc(list, func(u document.Usage) bool { return len(u.Rules) > 0 || u.PinnedBytes > 0 })
	if ruled {
		head = slices.Insert(head, len(head)-1, "PINNED", "RULES")
	}
	t := out.table(head...)
	for _, u := range list {
		row := []string{countText(u.Files), countText(u.Bytes), sizeText(u.Bytes)}
		if cached {
			row = append(row, sizeText(u.CachedBytes), cachedText(u.CachedBytes, u.Bytes))
		}
		if copied {
			row = append(row, sizeText(u.CopyBytes))
		}
		if ruled {
			row = append(row, sizeText(u.PinnedBytes), heldText(u.Rules))
		}
		t.row(append(row, u.Path)...)
	}
	return t.flush()
}
