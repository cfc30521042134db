package copyjob

import (
	"context"
	"crypto/rand"
	"errors"
	"syscall"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/edit"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/namespace"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
)

// The changes of the target that need no worker.

// changesAtOnce bounds those that are under way.
const changesAtOnce = 32

// edit makes a change at a key.
func (c *Copy) edit(ctx context.Context, key string, r edit.Request) error {
	return c.editAt(ctx, c.target.path(key), r)
}

func (c *Copy) editAt(ctx context.Context, p string, r edit.Request) error {
	if !keepsAttr(c.to) { // the manifest has them
		r.Attr = attr.Change{}
	}
	r.ID, r.Path = rand.Text(), p
	return c.retry(ctx, func() error {
		_, err := c.Modes.Edit(c.asUser(ctx), r, func(edit.Found) error { return nil })
		return err
	})
}

func (c *Copy) place(key string) namespace.Place {
	below, _ := nspath.Rel(c.target.path(key), string(c.to.Path))
	return namespace.Place{Mount: c.to, Path: below}
}

// attrFor returns the attributes that the target is to have itself.
func (c *Copy) attrFor(r *record) attr.Change {
	a := r.attr
	if a.Mode == nil {
		a = a.Then(r.guard)
	}
	narrow(&a, r.guard)
	a = modes.Copied(c.account, a, r.isDir())
	a = a.WithStoredACLs(attr.OrNone(a.ACL), attr.OrNone(a.DefaultACL)) // nothing is inherited
	switch a.Xattrs = nil; {
	case r.private:
		a.Mode, a.ACL = new(usableMode(0o600, r.isDir())), nil
	case a.Mode != nil && c.to.Tree() == nil && keepsAttr(c.to):
		a.Mode = new(usableMode(*a.Mode, r.isDir()))
	}
	return a
}

// usableMode returns a mode for a file system that is no tree. That must let the workers use what
// they have made, and keeps no setuid or setgid of files.
func usableMode(mode uint32, dir bool) uint32 {
	if dir {
		return mode | 0o700
	}
	return mode&^setID | 0o400
}

func (c *Copy) mkdir(ctx context.Context, r *record) error {
	return c.edit(ctx, r.key, edit.Request{Op: edit.Mkdir, Parents: true, Attr: permissionsOf(c.attrFor(r))})
}

// holds reports whether a mount has names of this kind, which is neither file nor directory.
func holds(m fsm.Mount, kind uint32) bool {
	return m.Native != nil || kind == syscall.S_IFLNK && (m.Back != nil || ufskind.Of(m.URI).Links)
}

// stores reports whether the target gets a name itself, and not in its manifest alone.
func (c *Copy) stores(n *node) bool {
	return n.isRegular() || n.isDir() || holds(c.to, n.kind) && c.whyWithheld(&n.record) == nil
}

// makeSpecial makes a symbolic link, a pipe, a socket or a device file, as its owner could in a mount.
func (c *Copy) makeSpecial(ctx context.Context, r *record) error {
	origin, leadsOut := r.origin, c.mayLink(r)
	if leadsOut != nil {
		origin = attr.InertOrigin
	}
	switch {
	case c.to.Native != nil:
		made := &api.TreeMake{Type: r.kind, Attr: wire.FromChange(c.attrFor(r)), Device: r.device, Target: []byte(r.link), Origin: []byte(origin)}
		return c.Trees.Make(c.asUser(ctx), c.place(r.key), made)
	case leadsOut != nil:
		return leadsOut
	}
	return c.edit(ctx, r.key, edit.Request{Op: edit.Symlink, To: r.link, Attr: attr.Change{Origin: origin}})
}

// remove removes what was listed, unless that is gone. A directory must be empty.
func (c *Copy) remove(ctx context.Context, n *node) error {
	r := edit.Request{Op: edit.Remove, Dir: n.stored.isDir(), Prune: !keepsAttr(c.to)}
	if err := c.edit(ctx, n.key, r); !errors.Is(err, errs.NotFound) {
		return err
	} else if r.Dir && c.indexes() { // it went with its last file
		return c.Namespace.Removed(ctx, c.to, c.place(n.key).Path+"/")
	}
	return nil
}
