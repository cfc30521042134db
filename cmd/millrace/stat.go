package main

import (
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
		Short: "Describe files or directories, and where their blocks are cached",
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
					return printStat(a.section(), doc.FileInfo, doc.RulesInForce)
				}
				return printStat(a.table(), doc.FileInfo, doc.RulesInForce)
			})
		},
	}
	a.outputFlag(c.Flags())
	return c
}

func printStat(t *table, i client.FileInfo, held client.RulesInForce) error {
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
	for _, b := range i.Blocks {
		t.row("block "+strconv.FormatUint(uint64(b.Index), 10), countText(b.CachedBytes)+" on "+strings.Join(b.Workers, ", "))
	}
	return t.flush()
}
