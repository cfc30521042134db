package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/internal/errs"
)

func (a *app) mvCommand() *cobra.Command {
	m := &mover{bulk: bulk{app: a, verb: "mv", past: "moved"}}
	c := &cobra.Command{
		Use:   "mv SRC... DST",
		Short: "Rename or move files and directories",
		Long: "Renames SRC to DST, or moves it into DST if that is a directory. Both need write=through.\n" +
			"A directory of S3, and one that goes to another under-store, is moved file by file, which is not atomic.\n" +
			"If that is interrupted, the same command resumes it.",
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			last := len(args) - 1
			if err := cmp.Or(checkNames(args[:last]), distinctNames(args[:last])); err != nil {
				return err
			}
			slash := strings.HasSuffix(args[last], "/")
			return m.run(cmd, pathArgs(args), func(ctx context.Context) error { return m.move(ctx, args[:last], args[last], slash) })
		},
	}
	c.Flags().BoolVarP(&m.options.NoReplace, "no-clobber", "n", false, "fail if the new name is taken")
	m.flags(c)
	return c
}

type mover struct {
	bulk

	options client.RenameOptions // of what the user has named
	mounts  []client.UFSMount
}

// move moves all sources. slash says that the user wrote dst as a directory.
func (m *mover) move(ctx context.Context, sources []string, dst string, slash bool) error {
	into, err := m.isDirectory(ctx, dst)
	if err != nil {
		return err
	}
	if m.mounts, err = m.s.ListUFS(ctx); err != nil {
		return err
	}
	return m.all(ctx, func(yield func(task) bool) {
		for _, src := range sources {
			to := dst
			if into {
				to = path.Join(dst, path.Base(src))
			}
			var t task
			switch e, err := m.s.Stat(ctx, src, client.StatOptions{}); {
			case err != nil:
				t = failedTask(err)
			case !into && (len(sources) > 1 || slash && !isTree(e)):
				yield(failedTask(errs.E(errs.NotDir, "move into", dst, nil).WithHint("`millrace mkdir` makes one")))
				return
			case isTree(e):
				t = task{true, func() error { return m.directory(ctx, e, dst, to) }}
			default:
				t.do = func() error { return m.file(ctx, e, to, m.options) }
			}
			if !yield(t) {
				return
			}
		}
	})
}

// checkApart refuses to copy between two bindings of the same place, where removing the
// source would remove the copy.
func (m *mover) checkApart(from, to string) error {
	if a, b := uriOf(m.mounts, from), uriOf(m.mounts, to); atOrBelow(a, b) || atOrBelow(b, a) {
		return errs.E(errs.Invalid, "move", from, fmt.Errorf("it is %s, and %s is %s: these overlap", a, to, b))
	}
	return nil
}

// file renames a file or a link, or else copies it and removes the version that it copied.
func (m *mover) file(ctx context.Context, e *client.Entry, to string, o client.RenameOptions) error {
	return m.count(e.Size, func(sent func(int64)) error {
		if m.leadsTo(ctx, e, to) {
			return errs.E(errs.Invalid, "move", e.Path, fmt.Errorf("it is a link to %s, which would be lost", to))
		}
		if _, err := m.s.Rename(ctx, e.Path, to, o); !errors.Is(err, errs.CrossStore) {
			return err
		}
		now, err := m.s.Stat(ctx, e.Path, client.StatOptions{WithTicket: true}) // as the rename has found it
		if err = cmp.Or(err, m.checkApart(e.Path, to)); err != nil {
			return err
		}
		var copied client.RemoveOptions
		if now.IsLink() {
			err = m.copyLink(ctx, now, to)
		} else {
			copied.IfVersion, err = now.Tag, m.copyFile(ctx, now, to, o.NoReplace, sent)
		}
		if err != nil {
			return err
		}
		return m.s.Remove(ctx, e.Path, copied)
	})
}

// leadsTo reports whether e is a symbolic link to the file at p.
func (m *mover) leadsTo(ctx context.Context, e *client.Entry, p string) bool {
	if !e.IsLink() {
		return false
	}
	there, err := m.s.Stat(ctx, p, client.StatOptions{})
	return err == nil && !there.IsLink() && (there.Tag == e.Tag || path.Join(path.Dir(e.Path), e.Attr.Link) == p)
}

func (m *mover) copyLink(ctx context.Context, e *client.Entry, to string) error {
	if there, err := m.s.Stat(ctx, to, client.StatOptions{}); err == nil && there.IsLink() && there.Attr.Link == e.Attr.Link {
		return nil // an interrupted move has made it
	}
	_, err := m.s.Symlink(ctx, to, e.Attr.Link, client.AttrChange{})
	return err
}

func (m *mover) copyFile(ctx context.Context, e *client.Entry, to string, exclusive bool, sent func(int64)) error {
	f, err := m.s.OpenEntry(ctx, e)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	// A rename replaces a link, where a write would replace what it leads to.
	if there, err := m.s.Stat(ctx, to, client.StatOptions{}); err == nil && there.IsLink() && !exclusive {
		if err := m.s.Remove(ctx, to, client.RemoveOptions{}); err != nil {
			return err
		}
	}
	o := client.WriteOptions{Exclusive: exclusive}
	if e.Attr != nil {
		o.Attr.Mode = new(e.Attr.Mode & 0o777)
	}
	w, err := m.s.OpenWriter(ctx, to, o)
	if err != nil {
		return err
	}
	defer w.Abort()
	if err := copyRange(ctx, w, f, 0, f.Size(), sent); err != nil {
		return errs.WrapOnce(err, "move", e.Path)
	}
	if dir, err := m.s.Stat(ctx, path.Dir(to), client.StatOptions{}); err == nil && dir.Attr != nil && !e.MTime.IsZero() {
		if err := w.SetAttr(client.AttrChange{MTime: &e.MTime}); err != nil {
			return err
		}
	}
	return w.Close()
}
