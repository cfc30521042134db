package copyjob

import (
	"context"
	"path"
	"strings"
	"unicode/utf8"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/cachemaster/namespace"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/loadjob"
	"millrace/ufs"
)

// File is a regular file on its way. It is the Data of its loadjob.Item.
type File struct {
	source *node
	old    *node       // what the target has; nil if nothing
	redo   bool        // an attempt has written the target, and failed afterwards, or the old file was backed up
	attr   attr.Change // see authorize
}

func (c *Copy) entryOf(n *node) loadjob.FileEntry {
	e := loadjob.FileEntry{Path: c.source.path(n.key), Ticket: n.ticket}
	if n.attr.MTime != nil {
		e.Modified = *n.attr.MTime
	}
	return e
}

// authorize refuses a file that modes close to the job on either side, and else decides its attributes.
func (c *Copy) authorize(ctx context.Context, f *File) (err error) {
	if err := ufs.CheckNotIndex(c.to.URI, f.source.key); err != nil {
		return err
	}
	if f.source.stored.closed {
		return access.ErrUnreadable
	}
	f.attr, err = c.modes(ctx).Commit(c.asUser(ctx), c.target.path(f.source.key), c.attrFor(&f.source.record))
	return err
}

// Item returns what a worker is told of a file, without its number and ticket.
func (c *Copy) Item(f *File) *api.CopyItem {
	target := c.targetOf(f.source.key, f.old)
	target.Attr = wire.FromChange(f.attr)
	target.Differs = f.redo || f.old != nil && keepsAttr(c.to) && !sameTime(f.source.attr.MTime, f.old.stored.attr.MTime)
	target.KeepOld = c.KeepsOld(f)
	s := f.source.stored
	object := s.isObject || s.hasAttr && s.attr.Mode == nil
	if object && target.GetDiffers() && !f.redo {
		target.OldMtimeNs = new(f.old.stored.modified.UnixNano())
	}
	return &api.CopyItem{ModifiedNs: s.modified.UnixNano(), Recorded: f.source.recorded, Object: object, Newer: f.source.newer, Target: target}
}

func (c *Copy) targetOf(key string, old *node) *api.CopyTarget {
	target := &api.CopyTarget{MountId: c.to.ID, Tree: c.to.Tree() != nil, Path: []byte(c.place(key).Path), Account: c.job.Account}
	if old != nil && old.ticket != nil {
		target.Old, _ = old.ticket.AppendBinary(nil) // without one, the write finds the name taken
	}
	return target
}

// Wrote tells the namespace that a worker has written a file, or may have.
func (c *Copy) Wrote(f *File) { c.wrote(f.source.key) }

func (c *Copy) wrote(key string) {
	if c.to.Tree() == nil { // the leader itself has committed those of trees
		c.Editor.Committed([]string{c.target.path(key)})
	}
}

// CheckListed is errs.Corrupt if the target's server has taken a name that it lists differently, so
// that no restore would find the file. Only names that XML cannot hold cost a request.
func (c *Copy) CheckListed(ctx context.Context, f *File) error {
	p := c.target.path(f.source.key)
	if keepsAttr(c.to) || !strings.ContainsFunc(p, func(r rune) bool { return r < ' ' || r >= utf8.RuneError && r <= 0xffff }) {
		return nil
	}
	dir, name := path.Split(p)
	for listed, err := range c.Namespace.Files(ctx, path.Clean(dir), namespace.Part{Prefix: name, Want: 1}, func(ufs.LeftOut) {}) {
		if namespace.Passing(err) || err == nil && listed.Path == p {
			return err
		}
	}
	return errs.Errorf(errs.Corrupt, "the target's server cannot list this name, which has control characters").
		WithHint("rename it, or leave it out with --exclude")
}

// Distrust is told that a file was written and not confirmed. If it is known to be wrong, it is
// removed, since a later job would take it for unchanged.
func (c *Copy) Distrust(ctx context.Context, f *File, wrong bool) error {
	if f.redo = true; !wrong {
		return nil
	}
	if err := c.remove(ctx, f.source); err != nil {
		return err
	}
	return c.indexFile(ctx, f)
}

// Refresh looks both sides of a file up again, and returns the version that is to be copied now.
// It is errs.NotFound if the source is no regular file any more.
func (c *Copy) Refresh(ctx context.Context, f *File) (*block.Ticket, error) {
	source, err := c.source.stat(ctx, f.source.key)
	if err != nil {
		return nil, err
	}
	if source == nil && f.source.stored.isObject && strings.Contains(f.source.key, "\uFFFD") {
		return nil, errs.Errorf(errs.Invalid, "the server lists this name in place of one that is not UTF-8 or has control characters").
			WithHint("rename that object on the server")
	}
	if source == nil || source.ticket == nil {
		return nil, errs.NotFound
	}
	old, err := c.target.stat(ctx, f.source.key)
	switch {
	case err != nil:
		return nil, err
	case old != nil && old.ticket == nil:
		return nil, errs.Errorf(errs.Exists, "somebody has made %s, and it is no regular file", c.target.path(old.key)).WithHint("run the copy again")
	}
	source.private = f.source.private
	f.source, f.old = merge(source, f.source.manifest), old
	if err := c.authorize(ctx, f); err != nil {
		return nil, err
	}
	return f.source.ticket, c.indexFile(ctx, f)
}
