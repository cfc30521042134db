package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/nspath"
)

// MoveOptions are the options of Move.
type MoveOptions struct {
	Options

	// NoClobber makes a source fail if its new name is taken.
	NoClobber bool
	// Exact makes dst the new name even if a directory has it, as `mv -T` does.
	Exact bool
	// OnFileByFile is called when a directory cannot be renamed and is about to be moved
	// file by file. resumed says that an interrupted move continues. It may be nil.
	OnFileByFile func(src, dst string, resumed bool)
	// CheckLink is for a program that moves on behalf of somebody with fewer rights. It may refuse
	// a symbolic link that is about to be made in the under-store bound at root. It may be nil.
	CheckLink func(root, link, target string) error
}

// Move renames files and directories to dst, or moves them into dst if that is a directory,
// as it must be with several sources. If dst ends with a slash, a file is never renamed to it.
//
// Where the under-store cannot rename (a directory in S3, or across under-stores), Move
// copies and removes file by file, which is not atomic. It records the destination in the
// file .millrace-move of the source directory, so that repeating the call resumes the move.
// Of several moves to one name, one wins, and the others fail before they move anything.
func Move(ctx context.Context, c *client.Client, sources []string, dst string, o MoveOptions) (Stats, error) {
	if err := CheckSources(sources); err != nil {
		return Stats{}, err
	}
	return execute(ctx, c, o.Options, "mv", "", func(ctx context.Context, r *run) error {
		m := &mover{run: r, rename: client.RenameOptions{NoReplace: o.NoClobber}, exact: o.Exact, onFileByFile: o.OnFileByFile, checkLink: o.CheckLink}
		return m.move(ctx, sources, path.Clean(dst), strings.HasSuffix(dst, "/"))
	})
}

// mover is one call of Move.
type mover struct {
	*run

	rename       client.RenameOptions // for the sources themselves, not for what is in them
	exact        bool
	onFileByFile func(src, dst string, resumed bool)
	checkLink    func(root, link, target string) error
	mounts       []client.UFSMount
}

// move moves all sources. slash says that dst ended with a slash.
func (m *mover) move(ctx context.Context, sources []string, dst string, slash bool) error {
	into, err := m.isDirectory(ctx, dst)
	if err != nil {
		return err
	}
	into = into && !m.exact
	if m.mounts, err = m.client.ListUFS(ctx); err != nil {
		return err
	}
	return m.runAll(ctx, func(yield func(task) bool) {
		for _, src := range sources {
			to := dst
			if into {
				to = path.Join(dst, path.Base(src))
			}
			var t task
			switch e, err := m.client.Stat(ctx, src, client.StatOptions{}); {
			case err != nil:
				t = failedTask(err)
			case !into && (len(sources) > 1 || slash && !isTree(e)):
				yield(failedTask(errs.E(errs.NotDir, "move into", dst, nil).WithHint("create it with `millrace mkdir`")))
				return
			case isTree(e):
				t = task{true, func() error { return m.directory(ctx, e, dst, to) }}
			default:
				t.do = func() error { return m.file(ctx, e, to, m.rename) }
			}
			if !yield(t) {
				return
			}
		}
	})
}

// checkApart refuses to copy between two mounts of the same location, where removing the
// source would remove the copy.
func (m *mover) checkApart(from, to string) error {
	if a, b := uriOf(m.mounts, from), uriOf(m.mounts, to); nspath.Within(a, b) || nspath.Within(b, a) {
		return errs.E(errs.Invalid, "move", from, fmt.Errorf("it is %s, and %s is %s: these overlap, and nothing can be moved into itself", a, to, b))
	}
	return nil
}

// file renames a file or a link, or else copies it and removes the version that it copied.
func (m *mover) file(ctx context.Context, e *client.Entry, to string, o client.RenameOptions) error {
	return m.track(e.Size, func(sent func(int64)) error {
		if m.leadsTo(ctx, e, to) {
			return errs.E(errs.Invalid, "move", e.Path, fmt.Errorf("it is a link to %s, which would be lost", to))
		}
		if _, err := m.client.Rename(ctx, e.Path, to, o); !errors.Is(err, errs.CrossStore) {
			return err
		}
		now, err := m.client.Stat(ctx, e.Path, client.StatOptions{WithTicket: true}) // as the rename has found it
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
		return m.client.Remove(ctx, e.Path, copied)
	})
}

// leadsTo reports whether e is a symbolic link to the file at p.
func (m *mover) leadsTo(ctx context.Context, e *client.Entry, p string) bool {
	if !e.IsLink() {
		return false
	}
	there, err := m.client.Stat(ctx, p, client.StatOptions{})
	return err == nil && !there.IsLink() && (there.Tag == e.Tag || path.Join(path.Dir(e.Path), e.Attr.Link) == p)
}

func (m *mover) copyLink(ctx context.Context, e *client.Entry, to string) error {
	if there, err := m.client.Stat(ctx, to, client.StatOptions{}); err == nil && there.IsLink() && there.Attr.Link == e.Attr.Link {
		return nil // an interrupted move has made it
	}
	if m.checkLink != nil {
		if err := m.checkLink(mountOf(m.mounts, to).Path, to, e.Attr.Link); err != nil {
			return errs.Wrap(err, "move", e.Path)
		}
	}
	known := e.Attr.Known()
	_, err := m.client.Symlink(ctx, to, e.Attr.Link, client.AttrChange{UID: known.UID, GID: known.GID, Origin: e.Attr.Origin})
	return err
}

func (m *mover) copyFile(ctx context.Context, e *client.Entry, to string, exclusive bool, sent func(int64)) error {
	f, err := openComplete(ctx, m.client, e)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	a, err := storedAttr(ctx, m.client, e)
	if err != nil {
		return err
	}
	o := client.WriteOptions{Exclusive: exclusive}
	if o.Headers, err = headersFor(ctx, m.client, m.mounts, f, to); err != nil {
		return err
	}
	w, err := m.create(ctx, to, o, true) // a rename replaces a link too
	if err != nil {
		return err
	}
	defer w.Abort()
	if err := CopyRange(ctx, countingWriter{w, sent}, f, 0, f.Size()); err != nil {
		return errs.WrapOnce(err, "move", e.Path)
	}
	if dir, err := m.client.Stat(ctx, path.Dir(to), client.StatOptions{}); err == nil && dir.Attr.IsKept() && !e.MTime.IsZero() {
		a.MTime = &e.MTime
	}
	return closeWith(w, a)
}
