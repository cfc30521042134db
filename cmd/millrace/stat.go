package main

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/gateway/document"
)

func newStatCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "stat PATH...",
		Short: "Describe files or directories, where their blocks are cached, and where their copies are",
		Args:  cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			show := a.json // one document
			if len(args) > 1 {
				show = a.jsonLine
			}
			shown := 0
			return a.forEachPath(cmd, args, func(cl *client.Client, _ *failures, p string) error {
				doc, err := document.Describe(cmd.Context(), cl, p)
				if err != nil {
					return err
				}
				shown++
				if a.output == "json" {
					return show(doc)
				}
				if shown > 1 {
					return printStat(a.section(), &doc)
				}
				return printStat(a.table(), &doc)
			})
		},
	}
	a.outputFlag(c.Flags())
	return c
}

func printStat(t *table, doc *document.Stat) error {
	i, held := doc.FileInfo, doc.RulesInForce
	t.row("path", i.Path)
	t.row("type", i.Type)
	if i.Type == client.TypeDir {
		heldRows(t, held)
		return t.flush()
	}
	modified := time.Time{}
	if i.MTime != nil {
		modified = *i.MTime
	}
	t.row("size", countText(i.Size)+" ("+sizeText(i.Size)+")")
	t.row("modified", timeText(modified))
	t.row("cached", countText(i.CachedBytes)+" ("+cachedText(i.CachedBytes, i.Size)+")")
	heldRows(t, held)
	t.row("version", i.Version)
	t.row("file ID", i.FileID)
	t.row("block size", sizeText(i.BlockSize))
	if doc.Copies != nil {
		copyRows(t, doc.Copies)
	}
	for _, b := range i.Blocks {
		t.row("block "+strconv.FormatUint(uint64(b.Index), 10), countText(b.CachedBytes)+" on "+strings.Join(b.Workers, ", "))
	}
	return t.flush()
}

func copyRows(t *table, c *client.Copies) {
	usable := fmt.Sprintf("%d of %d usable", c.Usable, c.Wanted)
	if c.Partial {
		usable += " in its first " + sizeText(c.Bytes) + "; millrace fsck checks all"
	}
	t.row("copies", usable)
	if c.EncodedBytes > 0 {
		t.row("encoded", fmt.Sprintf("%s (%s) as Reed-Solomon 4+2, which saves %s", countText(c.EncodedBytes), sizeText(c.EncodedBytes), sizeText(c.SavedBytes)))
	}
	if c.InlineBytes > 0 {
		t.row("inline", countText(c.InlineBytes)+" on the masters, until a worker has them")
	}
	for _, w := range c.Workers {
		kind := "copy"
		if w.Shards {
			kind = "shards"
		}
		t.row(kind, fmt.Sprintf("%s on %s (failure domain %s): %s", countText(w.Bytes), w.Worker, w.Domain, w.State))
	}
}
