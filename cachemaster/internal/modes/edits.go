package modes

import (
	"context"
	"crypto/rand"

	"millrace/cachemaster/edit"
	"millrace/cachemaster/namespace"
	"millrace/internal/attr"
	"millrace/ufs"
)

// Edit is edit.Editor.Do for the account of ctx.
func (g *Guard) Edit(ctx context.Context, r edit.Request, announce func(edit.Found) error) (*namespace.File, error) {
	if c := g.For(ctx); c != nil {
		at, err := c.find(ctx, r.Path, false)
		if err == nil && r.Op == edit.Mkdir && r.Parents && at.info.Type == ufs.Dir {
			f, err := g.Namespace.Stat(ctx, r.Path, false)
			return &f, err
		}
		if err == nil {
			err = c.edit(ctx, at, &r)
		}
		if err != nil {
			return nil, err
		}
	}
	return g.Editor.Do(ctx, r, announce)
}

// edit authorizes a request, and gives it the attributes that the account may set.
func (c *Checker) edit(ctx context.Context, at place, r *edit.Request) (err error) {
	switch r.Op {
	case edit.Mkdir, edit.Symlink, edit.Create:
		if r.Attr, err = c.owned(at, r.Attr, r.Op != edit.Create), c.make(at); err == nil && r.Parents {
			err = c.makeParents(ctx, at)
		}
	case edit.Remove:
		r.Prune, err = r.Prune && (at.dir.attr == nil || at.mount.Tree() != nil), c.remove(at) // a tree checks each directory
	case edit.Rename:
		var to place
		if to, err = c.find(ctx, r.To, false); err == nil {
			err = c.rename(at, to)
		}
	default:
		r.Attr, err = c.setAttr(ctx, at, r.Attr)
	}
	return err
}

// makeParents makes the missing directories above a place. Those that the under-store makes would not be the account's.
func (c *Checker) makeParents(ctx context.Context, at place) error {
	if len(at.missing) == 0 || !getsOwner(at, attr.Change{}) {
		return nil
	}
	defer clear(c.dirs)
	for _, dir := range at.missing {
		r := edit.Request{ID: rand.Text(), Op: edit.Mkdir, Path: dir, Parents: true, Attr: c.owned(at, attr.Change{}, true)}
		if _, err := c.g.Editor.Do(ctx, r, func(edit.Found) error { return nil }); err != nil {
			return err
		}
	}
	return nil
}

// at applies a rule to the place of a path.
func (c *Checker) at(ctx context.Context, p string, follow bool, rule func(*Checker, place) error) error {
	if c == nil {
		return nil
	}
	at, err := c.find(ctx, p, follow)
	if err != nil {
		return err
	}
	return rule(c, at)
}

// Make refuses a new name.
func (c *Checker) Make(ctx context.Context, p string) error {
	return c.at(ctx, p, false, (*Checker).make)
}

// Remove refuses to remove a name, whether or not it exists.
func (c *Checker) Remove(ctx context.Context, p string) error {
	return c.at(ctx, p, false, (*Checker).replace)
}

// Write refuses to write the file or directory at a path, or to create it.
func (c *Checker) Write(ctx context.Context, p string) error {
	return c.at(ctx, p, true, (*Checker).write)
}

// SetAttr refuses a change of attributes. made says that a name without a mode counts as made by the account.
func (c *Checker) SetAttr(ctx context.Context, p string, a attr.Change, made bool) error {
	return c.at(ctx, p, false, func(c *Checker, at place) error {
		if at.attr == nil && made {
			return c.write(at)
		}
		_, err := c.setAttr(ctx, at, a)
		return err
	})
}

// Commit is Write for a file that is about to be stored with some attributes. It makes the directories
// above it, and returns the attributes that it gets.
func (c *Checker) Commit(ctx context.Context, p string, a attr.Change) (attr.Change, error) {
	err := c.at(ctx, p, true, func(c *Checker, at place) (err error) {
		if a, err = c.commit(at, a); err != nil {
			return err
		}
		return c.makeParents(ctx, at)
	})
	return a, err
}
