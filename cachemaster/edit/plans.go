package edit

import (
	"cmp"
	"context"
	"errors"

	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/ufs"
)

func (c *change) plan(ctx context.Context) (plan, error) {
	if c.Op == SetAttr && c.attrs == nil {
		return c.indexAttr(ctx)
	}
	if p, ok := c.planFromCache(ctx); ok {
		return p, nil
	}
	destination, stop := c.lookUpDestination(ctx)
	defer stop()
	f, err := c.e.stat(ctx, c.Path, true)
	if err == nil && !exists(f.Info) {
		needsDir := c.Op == Symlink || c.Op == Mkdir && !c.Parents
		err = c.e.checkAbove(ctx, c.Path, !needsDir)
	}
	if err != nil {
		return plan{}, err
	}
	switch c.Op {
	case Remove:
		return c.remove(ctx, f.Info)
	case Rename:
		return c.rename(ctx, f.Info, destination)
	case Mkdir:
		return c.mkdir(ctx, f.Info)
	case SetAttr:
		return c.setAttr(ctx, f.Info)
	case Symlink:
		return c.symlink(ctx, f.Info)
	default:
		return plan{}, errs.Errorf(errs.Unsupported, "this master does not know the change number %d", c.Op)
	}
}

// checkUnbound refuses paths at or below which an under-store is bound.
func (c *change) checkUnbound() error {
	for _, p := range c.paths() {
		if c.e.ns.HoldsMounts(p) {
			return errs.Errorf(errs.Busy, "an under-store is bound at or below %s", p).WithHint("`millrace ufs rm` unbinds it")
		}
	}
	return nil
}

func (c *change) remove(ctx context.Context, what ufs.Info) (plan, error) {
	if c.Found != nil && !c.Found.is(what) {
		if c.Found.Cached && exists(what) { // which may be older than the request
			return plan{}, errs.Errorf(errs.Unknown, "the removal was interrupted and the path has another version now, which may be from before or after it").
				WithHint("check it, and remove it again if you still want to")
		}
		c.pruned(ctx)
		return plan{}, nil
	}
	err := c.appliesTo(what)
	switch {
	case err != nil:
	case isDir(what) && !c.Dir:
		err = errs.IsDir
	case c.Dir && !isDir(what):
		err = errs.NotDir
	case c.Dir:
		err = cmp.Or(c.checkUnbound(), c.e.reserved.checkEmpty(c.Path))
	}
	return plan{found: what, act: func() (ufs.Info, error) {
		remove := c.store.Remove
		if c.takesAnyVersion() {
			remove = c.unlinker.Unlink
		}
		if x := c.e.ns.Index(c.at.Mount); isDir(what) && x.HasIndexIn(what.Path) {
			_ = x.Save(ctx) // which removes it if no line is left; else the directory is not empty
		}
		err := remove(ctx, what, c.Prune)
		if errors.Is(err, errs.NotEmpty) {
			c.e.ns.Wrote(c.paths(), nil) // its cached listing may lack what is in the way
		} else {
			c.touched(what)
			c.pruned(ctx)
		}
		return ufs.Info{}, err
	}}, err
}

// pruned tells of the directories that went with what was removed.
func (c *change) pruned(ctx context.Context) {
	if c.Prune {
		c.e.changed(c.e.ns.Emptied(ctx, c.paths()), nil)
	}
}

func (c *change) mkdir(ctx context.Context, there ufs.Info) (plan, error) {
	switch {
	case there.Type == ufs.Dir && c.Found != nil && !c.Attr.IsZero(): // the earlier attempt may have ended before this
		return plan{found: there}, c.e.ns.KeepAttr(ctx, c.at.Mount, new(there), c.Attr, namespace.Amended)
	case there.Type == ufs.Dir && (c.Parents || c.Found != nil):
		return plan{found: there}, nil
	case exists(there):
		return plan{}, errs.Exists
	case c.e.reserved.has(c.Path):
		return plan{}, beingCreated()
	}
	return plan{act: func() (ufs.Info, error) {
		info, err := c.e.ns.MakeDir(c.at, func() (ufs.Info, error) { return c.store.Mkdir(ctx, c.at.Path, c.Attr) })
		if err == nil {
			err = c.e.ns.KeepAttr(ctx, c.at.Mount, new(info), c.Attr, namespace.Created)
		}
		c.e.madeDir(c.Path)
		if c.Parents && errors.Is(err, errs.Exists) {
			if f, _ := c.e.stat(ctx, c.Path, true); f.Info.Type == ufs.Dir { // it came with a file in it
				return f.Info, nil
			}
		}
		return info, err
	}}, nil
}

func (c *change) symlink(ctx context.Context, there ufs.Info) (plan, error) {
	switch {
	case c.Found != nil && linkOf(there) == c.To:
		return plan{found: there}, nil
	case exists(there):
		return plan{}, errs.Exists
	case c.e.reserved.has(c.Path):
		return plan{}, beingCreated()
	case c.attrs == nil:
		return plan{}, errs.Errorf(errs.Unsupported, "this under-store has no symbolic links")
	}
	if _, err := c.e.ns.TrustOf(c.at, c.To, c.Attr.Origin); err != nil {
		return plan{}, err
	}
	return plan{act: func() (ufs.Info, error) {
		info, err := c.attrs.Symlink(ctx, c.at.Path, c.To, c.Attr)
		c.touched(info)
		return info, err
	}}, nil
}

func (c *change) setAttr(ctx context.Context, what ufs.Info) (plan, error) {
	if c.Attr.HasACL() && what.Attr != nil && !what.Attr.KeepsACLs {
		return plan{}, errs.Errorf(errs.Unsupported, "this under-store keeps no ACLs")
	}
	if c.Found != nil {
		after := *c.Found
		if t := c.Attr.MTime; t != nil {
			after.MTime = t.UnixNano()
		}
		if c.Found.resembles(what) || after.resembles(what) {
			c.IfVersion = "" // the earlier attempt may have changed the tag
		}
	}
	return plan{found: what, act: func() (ufs.Info, error) {
		defer c.touched()
		return c.attrs.SetAttr(ctx, c.at.Path, c.Attr)
	}}, c.appliesTo(what)
}

// indexAttr is setAttr for a bucket, whose attribute index keeps modes, owners and times.
func (c *change) indexAttr(ctx context.Context) (plan, error) {
	f, err := c.e.stat(ctx, c.Path, false)
	if err == nil && c.appliesTo(f.Info) != nil {
		f, err = c.e.stat(ctx, c.Path, true)
	}
	switch err = cmp.Or(err, c.appliesTo(f.Info)); {
	case err != nil:
	case len(c.Attr.Xattrs) > 0 || c.Attr.HasACL():
		err = errs.Errorf(errs.Unsupported, "this under-store keeps no extended attributes or ACLs")
	case !c.Attr.IsZero() && namespace.StrictAttr(c.at.Mount):
		err = errs.Errorf(errs.Unsupported, "this under-store keeps no modes, owners or times, and has attributes=strict")
	case ufs.IndexesAttr(c.at.Mount.URI, c.at.Mount.Options):
		return plan{found: f.Info, act: func() (ufs.Info, error) {
			defer c.e.tell(c.paths(), nil) // the cached object is as it was
			return f.Info, c.e.ns.KeepAttr(ctx, c.at.Mount, new(f.Info), c.Attr, namespace.Amended)
		}}, nil
	}
	return plan{found: f.Info}, err
}
