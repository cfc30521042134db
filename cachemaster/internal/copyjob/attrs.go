package copyjob

import (
	"bytes"
	"context"
	"errors"

	"millrace/cachemaster/edit"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// setAttr begins to change the attributes in which the target differs. The time of a regular file
// stays: it says which version the target has.
func (f *finisher) setAttr(ctx context.Context, p pair, retimed bool) {
	src, has := p.a, p.b.stored.attr
	if f.account != nil && f.to.Tree() != nil && has.UID != nil && *has.UID != f.account.UID {
		return // as with cp -p into somebody else's directory
	}
	want := f.attrFor(&src.record)
	change := f.rightsToSet(want, has)
	if !src.isRegular() && (retimed || !sameTime(want.MTime, has.MTime)) {
		change.MTime = want.MTime
	}
	f.changes.Go(func() (err error) {
		if src.attr.Xattrs != nil && src.link == "" {
			change.Xattrs, err = f.xattrChanges(ctx, src)
		}
		if err == nil && !change.IsZero() {
			err = f.edit(ctx, src.key, edit.Request{Op: edit.SetAttr, Attr: change})
		}
		// What a file system refuses to the leader's user, the manifest has.
		if kind := errs.KindOf(err); f.to.Tree() == nil && (kind == errs.Permission || kind == errs.Unsupported) {
			change.UID, change.GID, change.Xattrs = nil, nil, nil
			err = f.edit(ctx, src.key, edit.Request{Op: edit.SetAttr, Attr: change})
			if f.account != nil && errors.Is(err, errs.Permission) {
				return nil
			}
		}
		return f.failure(src, err)
	})
}

// rightsToSet returns the mode, owner and ACLs in which the target differs.
func (f *finisher) rightsToSet(want, has attr.Change) attr.Change {
	change := attr.Change{Mode: ifOther(want.Mode, has.Mode), UID: ifOther(want.UID, has.UID), GID: ifOther(want.GID, has.GID)}
	if (has.ACL != nil || f.to.Tree() != nil) && (change.Mode != nil || !sameACLs(want, has)) {
		change.Mode, change.ACL, change.DefaultACL = want.Mode, want.ACL, want.DefaultACL
	}
	return change
}

func sameACLs(a, b attr.Change) bool {
	return attr.OrNone(a.ACL) == attr.OrNone(b.ACL) && attr.OrNone(a.DefaultACL) == attr.OrNone(b.DefaultACL)
}

// permissionsOf returns the mode and the ACLs alone.
func permissionsOf(a attr.Change) attr.Change {
	return attr.Change{Mode: a.Mode, ACL: a.ACL, DefaultACL: a.DefaultACL}
}

func ifOther(want, has *uint32) *uint32 {
	if want != nil && has != nil && *want == *has {
		return nil
	}
	return want
}

func (f *finisher) xattrChanges(ctx context.Context, src *node) (map[string][]byte, error) {
	has, err := f.target.xattrs(ctx, src.key)
	changes := make(map[string][]byte)
	for name := range has {
		if _, wanted := src.attr.Xattrs[name]; !wanted {
			changes[name] = nil
		}
	}
	for name, value := range src.attr.Xattrs {
		if old, ok := has[name]; !ok || !bytes.Equal(old, value) {
			changes[name] = value
		}
	}
	return changes, err
}

// addXattrs reads those of a name whose under-store shows them, unless a manifest knows better.
func (s side) addXattrs(ctx context.Context, n *node) (err error) {
	switch {
	case n.stored == nil || n.stored.isObject || n.link != "" || n.stored.closed:
	case n.stored.indexed != nil:
		n.attr.Xattrs = n.stored.indexed.Attr().Xattrs
	case n.manifest == nil || n.stored.inode.Number != 0:
		n.attr.Xattrs, err = s.xattrs(ctx, n.key)
	}
	return err
}

// xattrs is never nil.
func (s side) xattrs(ctx context.Context, key string) (map[string][]byte, error) {
	var found map[string][]byte
	err := s.retry(ctx, func() (err error) {
		if at, _ := s.Namespace.PlaceOf(s.path(key)); at.Mount.Tree() != nil { // which may be read-only
			found, err = s.Trees.Xattrs(ctx, at)
		} else if found, err = s.Editor.Xattrs(ctx, s.path(key)); errors.Is(err, errs.Unsupported) {
			return nil
		}
		return err
	})
	all := make(map[string][]byte, len(found))
	for name, value := range found {
		if ufs.IsUserXattr(name) {
			all[name] = append([]byte{}, value...) // nil would remove it
		}
	}
	return all, err
}
