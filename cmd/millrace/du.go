package main

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/gateway/document"
)

func (a *app) duCommand() *cobra.Command {
	var cached bool
	c := &cobra.Command{
		Use:   "du PATH...",
		Short: "Sum the files at and below a path",
		Args:  cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := a.connect(cmd, pathArgs(args)...)
			if err != nil {
				return err
			}
			f := a.failures()
			var list []document.Usage
			f.each(cmd.Context(), s, args, func(p string) error {
				u, err := f.usage(cmd.Context(), s, p)
				var held client.RulesInForce
				if err == nil && (cached || a.output == "json") {
					held, err = document.RulesAt(cmd.Context(), s.Client, p)
				}
				if cached && u.Partial {
					f.partlyCached(p)
				}
				if err == nil {
					list = append(list, document.UsageOf(u, held))
				}
				return err
			})
			f.add(a.printUsage(list, cached))
			f.add(s.Close())
			return f.end()
		},
	}
	c.Flags().BoolVar(&cached, "cached", false, "also how much of it is cached and pinned, and which rules hold")
	a.outputFlag(c.Flags())
	return c
}

// usage sums what is at and below a path, and names what the sum lacks.
func (f *failures) usage(ctx context.Context, s *session, p string) (client.Usage, error) {
	failed, leftOut := int64(0), int64(0)
	u, err := s.UsageWith(ctx, p, client.UsageOptions{LeftOut: func(o client.LeftOut) {
		f.leave(o)
		if o.Failed {
			failed++
		} else {
			leftOut++
		}
	}})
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
func (a *app) printUsage(list []document.Usage, cached bool) error {
	if len(list) == 0 {
		return nil
	}
	if a.output == "json" {
		for _, u := range list {
			if err := a.jsonLine(u); err != nil {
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
	t := a.table(head...)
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
