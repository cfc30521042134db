package upload

import (
	"context"
	"errors"
	"maps"

	"millrace/api/wire"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// remove removes the recorded version. That nothing is there is success.
func (a *attempt) remove(ctx context.Context) error {
	err := ufs.NameTaken()
	if a.over != ufs.Absent {
		err = a.removeRecorded(ctx)
	}
	if !errors.Is(err, errs.Stale) {
		return err
	}
	if found, unknown := a.look(ctx); unknown != nil || len(found.GetTag()) == 0 {
		return unknown
	}
	return err
}

func (a *attempt) removeRecorded(ctx context.Context) (err error) {
	a.transfer.Advance()
	what := ufs.Info{Path: a.key, Type: ufs.File, Tag: a.over, Attr: &attr.Attr{}} // with an Attr it is no link
	switch {
	case a.over == ufs.DirVersion:
		what.Type, what.Tag = ufs.Dir, ""
	case ufs.IsLinkVersion(a.over):
		if what, err = a.Store.Stat(ctx, a.key); err == nil {
			err = ufs.CheckVersion(what.Version(), a.over)
		}
	}
	if err == nil {
		err = a.note(ctx, a.writer.Remove(ctx, what, false))
	}
	switch {
	case errors.Is(err, errs.NotFound), errors.Is(err, errs.NotDir):
		return nil
	case errors.Is(err, errs.NotEmpty):
		return errInTheWay
	}
	return err
}

// clear removes a recorded version that cannot be replaced in one step.
func (a *attempt) clear(ctx context.Context) error {
	if a.over == ufs.Absent {
		return nil
	}
	err := a.remove(ctx)
	if err == nil {
		a.over, a.touched = ufs.Absent, true
	}
	return err
}

// symlink is errs.Unsupported, and changes nothing, where the file system has no symbolic links.
func (a *attempt) symlink(ctx context.Context) error {
	target, c := string(a.r.GetTarget()), wire.ToChange(a.r.GetAttr())
	c.Mode, c.ACL, c.DefaultACL, c.Xattrs = nil, nil, nil, nil
	link := func() error {
		a.transfer.Advance()
		_, err := a.attrs.Symlink(ctx, a.key, target, c)
		return a.note(ctx, err)
	}
	if err := link(); !errors.Is(err, errs.Exists) {
		return err
	}
	switch found, err := a.look(ctx); {
	case err != nil:
		return err
	case string(found.GetTag()) == ufs.LinkVersion(target): // also after a lost answer
		return a.setAttr(ctx, c)
	}
	if err := a.clear(ctx); err != nil {
		return err
	}
	return link()
}

func (a *attempt) mkdir(ctx context.Context) error {
	if a.over != ufs.DirVersion {
		// After a lost answer the directory has taken the place of the recorded version already.
		if err := a.clear(ctx); err != nil && !isConflict(err) {
			return err
		}
	}
	a.transfer.Advance()
	c := a.attr(0o700)
	err := withoutXattrs(c, func(c attr.Change) error {
		_, err := a.writer.Mkdir(ctx, a.key, c)
		return a.note(ctx, err)
	})
	if !errors.Is(err, errs.Exists) {
		return err
	}
	if info, unknown := a.Store.Stat(ctx, a.key); unknown != nil && !errors.Is(unknown, errs.NotFound) {
		return unknown
	} else if info.Version() != ufs.DirVersion {
		return err
	}
	if a.attrs == nil || c.IsZero() {
		return nil
	}
	if c, err = a.replacingXattrs(ctx, c); err != nil {
		return err
	}
	return withoutXattrs(c, func(c attr.Change) error { return a.setAttr(ctx, c) })
}

// attr returns the attributes for the under-store. On a file system, the mode has the rights that
// the worker needs to go on using what it has made.
func (a *attempt) attr(needed uint32) attr.Change {
	c := wire.ToChange(a.r.GetAttr())
	if a.attrs == nil {
		return c
	}
	if c.Mode != nil {
		c.Mode = new(*c.Mode | needed)
	}
	maps.DeleteFunc(c.Xattrs, func(name string, _ []byte) bool { return !ufs.IsUserXattr(name) })
	return c
}

// replacingXattrs returns c with the removal of the key's other extended attributes.
func (a *attempt) replacingXattrs(ctx context.Context, c attr.Change) (attr.Change, error) {
	a.transfer.Advance()
	had, err := a.attrs.Xattrs(ctx, a.key)
	if errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir) || errors.Is(err, errs.Permission) {
		return c, nil // the change tells
	}
	for name := range had {
		had[name] = nil
	}
	return attr.Change{Xattrs: had}.Then(c), err
}

// setAttr sets the attributes of a directory or a link that exists, as far as the worker's user
// may. Only a mode or an ACL that cannot be set is a refusal.
func (a *attempt) setAttr(ctx context.Context, c attr.Change) error {
	a.transfer.Advance()
	info, err := a.Store.Stat(ctx, a.key)
	if err != nil {
		return err
	}
	if !info.Attr.KeepsACLs {
		c.ACL, c.DefaultACL = nil, nil
	}
	if has := info.Attr.Permissions(); has.With(c) == has {
		c.Mode, c.ACL, c.DefaultACL = nil, nil, nil
	}
	withoutUser, withoutOwner := c, c
	withoutUser.UID, withoutOwner.UID, withoutOwner.GID = nil, nil, nil
	for _, c := range []attr.Change{c, withoutUser, withoutOwner, {Mode: c.Mode, ACL: c.ACL, DefaultACL: c.DefaultACL}} {
		if c.IsZero() {
			return nil
		}
		// Invalid is for an ID that the user namespace lacks.
		if _, err = a.attrs.SetAttr(ctx, a.key, c); !errors.Is(err, errs.Permission) && !errors.Is(err, errs.Invalid) {
			break
		}
	}
	return err
}

// withoutXattrs calls do again without the extended attributes, and then without ACLs, if these may be why
// it has failed: a file system may have none, or not enough space for them.
func withoutXattrs(c attr.Change, do func(attr.Change) error) error {
	for {
		err := do(c)
		switch kind := errs.KindOf(err); {
		case kind != errs.Unsupported && kind != errs.NoSpace && kind != errs.Invalid:
			return err
		case len(c.Xattrs) > 0:
			c.Xattrs = nil
		case c.HasACL():
			c.ACL, c.DefaultACL = new(attr.ACL), new(attr.ACL)
		default:
			return err
		}
	}
}
