package webhdfs

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"

	"millrace/client"
	"millrace/client/transfer"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/nspath"
)

// namer answers the operations that make, move and remove names.
type namer struct{ client *client.Client }

// newAttr returns the attributes of something new in a directory. In a bucket it gets none if its mode
// is the usual one, since they keep it in the masters' tree or in the attribute index for good.
func newAttr(c *call, dir *client.Entry, mode, usual uint32) (a client.AttrChange) {
	if dir.WriteBack && mode == usual && (dir.Attr == nil || dir.Attr.DefaultACL == "") || !dir.WriteBack && !dir.Attr.IsKept() && attr.IsUsual(mode, usual == dirMode) {
		return a
	}
	if a.Mode, a.Umasked = &mode, c.umasked(mode); hasTree(dir) {
		a.UID, a.GID = idsOf(&c.who)
	}
	return a
}

// makeDirs makes a directory and those above it.
func makeDirs(ctx context.Context, cl *client.Client, c *call, p string, mode uint32) (*client.Entry, error) {
	above, err := cl.Stat(ctx, p, client.StatOptions{})
	if err == nil && !above.Dir {
		return nil, errs.E(errs.Exists, "mkdir", p, nil)
	}
	for at := p; errs.KindOf(err) == errs.NotFound && at != "/"; {
		if err := c.who.check(access.Write, at); err != nil {
			return nil, err
		}
		at = path.Dir(at)
		above, err = cl.Stat(ctx, at, client.StatOptions{})
	}
	switch {
	case err != nil || above.Path == p:
		return above, err
	case !above.Dir:
		return nil, errs.E(errs.NotDir, "mkdir in", above.Path, nil)
	}
	return cl.Mkdir(ctx, p, client.MkdirOptions{Parents: true, Attr: newAttr(c, above, mode, dirMode)})
}

func (n namer) mkdirs(ctx context.Context, c *call) error {
	mode := c.permission(dirMode)
	if c.malformed != nil {
		return c.malformed
	}
	if _, err := makeDirs(ctx, n.client, c, c.path, mode); err != nil {
		return err
	}
	return c.reply("boolean", true)
}

// rename answers RENAME. Without options it is Hadoop's FileSystem.rename, which moves into a directory,
// and answers false where the names do not allow it. With options it is FileContext.rename.
func (n namer) rename(ctx context.Context, c *call) error {
	to, options := c.absolute("destination", c.query.Get("destination")), c.words("renameoptions")
	if err := cmp.Or(c.malformed, c.who.check(access.Write, to)); err != nil {
		return err
	}
	if len(options) > 0 {
		return c.done(c.keepAlive(func() error { return n.move(ctx, c, to, to, slices.Contains(options, "OVERWRITE")) }))
	}
	name := to
	switch e, err := n.client.Stat(ctx, to, client.StatOptions{ConfirmMissing: true}); {
	case err != nil && !isMissing(err):
		return err
	case err == nil && e.Dir:
		name = path.Join(to, path.Base(c.path))
	}
	var err error
	if name == c.path {
		_, err = n.client.Stat(ctx, name, client.StatOptions{})
	} else {
		err = c.keepAlive(func() error { return n.move(ctx, c, to, name, false) })
	}
	if err != nil && (errors.Is(err, errHalfMoved) || !isMissing(err) && errs.KindOf(err) != errs.Exists && !errors.Is(err, errIntoItself)) {
		return err
	}
	return c.reply("boolean", err == nil && c.path != "/")
}

var (
	errIntoItself = errors.New("the new name is at or below the old one")
	errHalfMoved  = errors.New("it is moved file by file, and the same rename continues with the rest")
)

// move gives the request's path a new name, which is to or lies in there. Where the under-store
// cannot do that in one step, it moves file by file.
func (n namer) move(ctx context.Context, c *call, to, name string, overwrite bool) error {
	if err := c.who.authorize(access.Change{Op: access.Rename, Path: c.path, To: name}); err != nil {
		return err
	}
	if nspath.Within(name, c.path) {
		return thrown{errs.E(errs.Invalid, "rename", c.path, errIntoItself), ioException()}
	}
	begun := false
	_, err := transfer.Move(ctx, n.client, []string{c.path}, to, transfer.MoveOptions{
		Parallel: parallel, NoClobber: !overwrite, Exact: name == to,
		OnFileByFile: func(string, string, bool) { begun = true },
		CheckLink: func(root, link, target string) error {
			return c.who.authorize(access.Change{Op: access.Symlink, Path: link, To: target, Root: root})
		},
	})
	if err != nil && begun {
		return thrown{errors.Join(err, errHalfMoved), ioException()}
	}
	return err
}

// delete answers DELETE. False says that there was nothing to delete.
func (n namer) delete(ctx context.Context, c *call) error {
	recursive := c.boolean("recursive", false)
	if c.malformed != nil {
		return c.malformed
	}
	if c.path == "/" {
		return n.deleteRoot(ctx, c, recursive)
	}
	err := c.keepAlive(func() error {
		_, err := transfer.Remove(ctx, n.client, []string{c.path}, transfer.RemoveOptions{
			Parallel: parallel, Recursive: recursive, EmptyDirs: true,
		})
		return err
	})
	if err != nil && !isMissing(err) {
		return err
	}
	return c.reply("boolean", err == nil)
}

// deleteRoot deletes nothing, as in HDFS.
func (n namer) deleteRoot(ctx context.Context, c *call, recursive bool) error {
	if !recursive {
		for _, err := range n.client.List(ctx, c.path, client.ListOptions{Limit: 1}) {
			return cmp.Or[error](err, errs.E(errs.NotEmpty, "remove", c.path, nil))
		}
	}
	return c.reply("boolean", false)
}
