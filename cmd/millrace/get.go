package main

import (
	"context"
	"fmt"
	"sync"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/client/transfer"
)

func newGetCommand(a *app) *cobra.Command {
	var o transfer.GetOptions
	c := &cobra.Command{
		Use:   "get SRC DST",
		Short: "Download files from the namespace",
		Long: `Copies the file SRC to the local path DST, or into DST if that is a directory.

With -r, SRC may be a directory. It is copied into DST if that exists, and becomes DST
otherwise. Files whose size and modification time already match are skipped. Modes, times,
extended attributes and symbolic links are kept.

A file appears in DST only when all of it is on disk.`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkParallel(o.Parallel); err != nil {
				return err
			}
			cl, err := a.connect(cmd, &args[0])
			if err != nil {
				return err
			}
			f := a.failures()
			f.add(runGet(cmd.Context(), a.printer, cl, f, args[0], args[1], o))
			f.add(cl.Close())
			return f.end()
		},
	}
	c.Flags().BoolVarP(&o.Recursive, "recursive", "r", false, "copy a directory")
	c.Flags().BoolVar(&o.IgnoreTimes, "ignore-times", false, "with -r, copy files even if size and modification time match")
	c.Flags().IntVar(&o.Parallel, "parallel", 8, "copy `N` files at once")
	return c
}

func runGet(ctx context.Context, out *printer, cl *client.Client, f *failures, src, dst string, o transfer.GetOptions) error {
	var p progress // nil until the copying starts
	var restore func()
	start := sync.OnceFunc(func() {
		p = out.progress("get " + src)
		restore = f.showAbove(p)
	})
	o.OnError = f.add
	o.OnProgress = func(stats transfer.Stats) {
		start()
		p.update(progressOf(stats, false))
	}
	stats, err := transfer.Get(ctx, cl, src, dst, o)
	if p != nil {
		p.update(progressOf(stats, true))
		restore()
		p.end()
	}
	if stats.Files+stats.Directories > 0 {
		fmt.Fprintln(out.stderr, "copied", summaryText(transfer.Stats{Files: stats.Files, Bytes: stats.Bytes, Skipped: stats.Skipped}))
	}
	return unreported(err)
}
