package main

import (
	"context"
	"errors"
	"path"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/gateway/document"
	"millrace/internal/errs"
)

func newLsCommand(a *app) *cobra.Command {
	l := &lister{printer: a.printer}
	c := &cobra.Command{
		Use:   "ls [PATH...]",
		Short: "List files and directories",
		Args:  cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				args = []string{"/"}
			}
			cl, err := a.connect(cmd, pathArgs(args)...)
			if err != nil {
				return err
			}
			l.failures = a.failures()
			l.add(l.list(cmd.Context(), cl, args))
			l.add(cl.Close())
			return l.end()
		},
	}
	c.Flags().BoolVarP(&l.long, "long", "l", false, "show size, modification time and cached share")
	c.Flags().BoolVarP(&l.recursive, "recursive", "R", false, "list all files below PATH")
	a.outputFlag(c.Flags())
	return c
}

type lister struct {
	*printer
	*failures

	long, recursive bool
}

// list prints what is at and below paths, as it comes. Its error is that of
// printing; what cannot be listed is among the failures.
func (l *lister) list(ctx context.Context, cl *client.Client, paths []string) error {
	if l.output == "json" {
		out := &jsonArray{w: l.stdout}
		err := l.entries(ctx, cl, paths, true, func(e *client.Entry) error {
			return out.add(document.EntryOf(e.Info()))
		})
		return errors.Join(err, out.end())
	}
	if !l.long {
		t := l.table()
		return l.entries(ctx, cl, paths, false, func(e *client.Entry) error {
			t.row(l.name(e, len(paths) > 1))
			return t.flush()
		})
	}
	t := l.table("TYPE", "SIZE", "CACHED", "MODIFIED", "PATH")
	err := l.entries(ctx, cl, paths, true, func(e *client.Entry) error {
		kind, size, cached := client.TypeFile, countText(e.Size), cachedText(e.CachedBytes, e.Size)
		if e.Dir {
			kind, size, cached = client.TypeDir, "-", "-"
		}
		t.row(kind, size, cached, timeText(e.MTime), l.name(e, len(paths) > 1))
		return t.err
	})
	return errors.Join(err, t.flush())
}

// name is how an entry is called in a table: in full where several
// directories are listed.
func (l *lister) name(e *client.Entry, full bool) string {
	name := e.Path
	if !full && !l.recursive {
		name = path.Base(name)
	}
	if e.Dir && name != "/" {
		name += "/"
	}
	return name
}

// entries passes what is at and below paths to do, whose error ends it.
func (l *lister) entries(ctx context.Context, cl *client.Client, paths []string, cached bool, do func(*client.Entry) error) (ended error) {
	o := client.ListOptions{Recursive: l.recursive, WithCached: cached, LeftOut: l.skipped}
	l.each(ctx, cl, paths, func(p string) error {
		for e, err := range cl.List(ctx, p, o) {
			if errs.KindOf(err) == errs.NotDir {
				e, err = cl.Stat(ctx, p, client.StatOptions{WithCached: cached})
			}
			if err != nil {
				return err
			}
			if ended = do(e); ended != nil {
				return nil
			}
		}
		return nil
	})
	return ended
}

func cachedText(cached, size int64) string {
	switch {
	case size == 0 || cached >= size:
		return "100%"
	case cached == 0:
		return "0%"
	default:
		return percent(cached, size)
	}
}
