package webhdfs

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"slices"

	"millrace/client"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// creator makes and replaces files.
type creator struct {
	writer

	expected *expectedFiles
}

// create answers CREATE. Its first request already refuses what is going to fail, since Hadoop
// reads the answer to the second only when the program closes the file.
func (w creator) create(ctx context.Context, c *call) error {
	opened := w.expected.arrived(c)
	defer opened()
	overwrite := c.boolean("overwrite", false) || slices.Contains(c.words("createflag"), "OVERWRITE")
	mode, parents := c.permission(fileMode), c.boolean("createparent", true)
	if c.malformed != nil {
		return c.malformed
	}
	dir, err := w.client.Stat(ctx, path.Dir(c.path), client.StatOptions{ConfirmMissing: true})
	if parents && errs.KindOf(err) == errs.NotFound {
		dir, err = makeDirs(ctx, w.client, c, path.Dir(c.path), dirMode)
	}
	switch {
	case err != nil:
		return err
	case !dir.Dir:
		return errs.E(errs.NotDir, "create", c.path, fmt.Errorf("%s is a file", dir.Path))
	case !c.redirected():
		return w.invite(ctx, c, dir, overwrite)
	}
	f, err := w.client.OpenWriter(ctx, c.path, client.WriteOptions{Exclusive: !overwrite, Provisional: hasTree(dir), Attr: newAttr(c, dir, mode, fileMode)})
	if opened(); err != nil {
		return err
	}
	defer f.Abort()
	commit := f.Close
	if hasTree(dir) && f.Entry() != nil && !f.Provisional() {
		commit = func() error { return w.replace(ctx, c, f) }
	}
	if err := w.receive(c, f.Write, commit); err != nil {
		return err
	}
	c.begin(http.StatusCreated, typeBytes, 0)
	return nil
}

// invite answers the first request.
func (w creator) invite(ctx context.Context, c *call, dir *client.Entry, overwrite bool) error {
	switch e, err := w.client.Stat(ctx, c.path, client.StatOptions{}); {
	case err != nil && !isMissing(err):
		return err
	case err == nil && e.Dir:
		return errs.E(errs.IsDir, "create", c.path, nil)
	case err == nil && !overwrite:
		return errs.E(errs.Exists, "create", c.path, nil)
	case !dir.Writable && (err != nil || !e.Writable):
		return errs.E(errs.ReadOnly, "create", c.path, nil).WithHint("`millrace ufs set` with write=through or write=back makes an under-store writable")
	case hasTree(dir):
		w.expected.add(c, e)
	}
	return c.redirect(ctx, c.r.Host, nil)
}

// replace commits an overwrite in a tree. Its caller takes the old file for the new one, so a removal or a
// chmod since the open counts.
func (w creator) replace(ctx context.Context, c *call, f *client.Writer) error {
	old := f.Entry()
	now, err := w.client.Stat(ctx, c.path, client.StatOptions{})
	switch {
	case isMissing(err) && old.Provisional(): // its own writer has given up
		_, err = w.client.Stat(ctx, path.Dir(c.path), client.StatOptions{})
	case err != nil || !has(now, attr.UnsetMode) || now.IsLink():
	case attrChanged(old, now):
		err = f.SetAttr(keptAttr(old, now, c.permission(fileMode)))
	case now.WriteBack && c.permission(0) == fileMode: // which newAttr leaves out
		err = f.SetAttr(client.AttrChange{Mode: new(uint32(fileMode))})
	}
	if err != nil {
		return err
	}
	return f.Close()
}

// attrChanged reports whether a file's attributes were set between two lookups, and after its bytes.
func attrChanged(old, now *client.Entry) bool {
	if now.Inode() == nil {
		return false
	}
	return (old.Inode() == nil || !now.Attr.CTime.Equal(old.Attr.CTime)) && !now.Attr.CTime.Equal(now.MTime)
}

// keptAttr returns the mode and owner of a file for its overwrite. If the mode is still the old one, that may
// or may not have been set again, so it grants no more than an unusual one that the CREATE has asked for.
func keptAttr(old, now *client.Entry, asked uint32) client.AttrChange {
	mode, known := now.Attr.Permissions().StatMode()&0o1777, now.Attr.Known()
	if asked != fileMode && has(old, attr.UnsetMode) && old.Attr.Permissions() == now.Attr.Permissions() {
		mode &= asked
	}
	return client.AttrChange{Mode: &mode, UID: known.UID, GID: known.GID}
}
