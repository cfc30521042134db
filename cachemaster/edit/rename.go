package edit

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/ufs"
)

// lookUpDestination begins the lookup of a rename's new name, so that it overlaps that of the old
// one. result waits for it, and stop ends it.
func (c *change) lookUpDestination(ctx context.Context) (result func() (ufs.Info, error), stop func()) {
	lookUp := func() (ufs.Info, error) {
		f, err := c.e.stat(ctx, c.To, true)
		return f.Info, err
	}
	if c.Op != Rename || c.Found != nil { // an earlier attempt may be moving it from one name to the other
		return lookUp, func() {}
	}
	if dest, _ := c.e.ns.PlaceOf(c.To); dest.Mount.ID != c.at.Mount.ID {
		return lookUp, func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	result = sync.OnceValues(lookUp)
	var wg sync.WaitGroup
	wg.Go(func() { _, _ = result() })
	return result, func() { cancel(); wg.Wait() }
}

func (c *change) rename(ctx context.Context, from ufs.Info, destination func() (ufs.Info, error)) (plan, error) {
	if err := c.checkUnbound(); err != nil {
		return plan{}, err
	}
	dest, _ := c.e.ns.PlaceOf(c.To)
	if dest.Mount.ID != c.at.Mount.ID {
		return plan{}, cmp.Or(c.appliesTo(from), crossStore(c.To))
	}
	to, err := destination()
	if err != nil {
		return plan{}, err
	}
	if c.Found != nil {
		if done, err := c.resumeRename(ctx, from, to); done || err != nil {
			return plan{found: to}, err
		}
	}
	if err := cmp.Or(c.appliesTo(from), c.checkDestination(ctx, from, to)); err != nil || c.Path == c.To {
		return plan{found: from}, err
	}
	if isDir(from) && c.attrs == nil && c.e.reserved.checkEmpty(c.Path) != nil {
		return plan{}, errs.Errorf(errs.CrossStore, "files are being created in it, and only an empty directory of this under-store can be renamed")
	}
	over := to.Tag
	if to.Type == ufs.Dir {
		over = cmp.Or(over, "directory") // anything but ufs.Absent
	}
	return plan{found: from, act: func() (ufs.Info, error) {
		if err := c.keepPrivate(ctx, dest); err != nil {
			return ufs.Info{}, err
		}
		info, err := c.store.Rename(ctx, from, ufs.Draft{Path: dest.Path, ID: c.ID}, over)
		if !errors.Is(err, errs.CrossStore) {
			c.touched(from, to)
		}
		if err == nil {
			c.e.reserved.end(c.To)
			if isDir(from) {
				c.e.reserved.endBelow(c.Path)
			}
		}
		return info, err
	}}, nil
}

// keepPrivate sees to it that a private object is so under its new name from the start.
func (c *change) keepPrivate(ctx context.Context, dest namespace.Place) error {
	if c.shown.Type != ufs.File || linkOf(c.shown) != "" {
		return nil
	}
	return c.e.ns.KeepPrivate(ctx, dest, c.shown.Attr.Known())
}

func crossStore(to string) error {
	return errs.Errorf(errs.CrossStore, "%s is not in the same under-store", to).WithHint("`millrace mv` copies and removes")
}

// checkDestination refuses what rename(2) refuses of the new name.
func (c *change) checkDestination(ctx context.Context, from, to ufs.Info) error {
	switch {
	case c.NoReplace && (exists(to) || c.e.reserved.has(c.To)):
		return errs.Errorf(errs.Exists, "%s already exists", c.To)
	case c.Path == c.To:
		return nil
	case isDir(from) && nspath.Within(c.To, c.Path):
		return errs.Errorf(errs.Invalid, "a directory cannot be moved into itself")
	case nspath.Within(c.Path, c.To):
		return errs.Errorf(errs.NotEmpty, "%s is not empty", c.To)
	case isDir(from) && isDir(to):
		return c.e.reserved.checkEmpty(c.To)
	case isDir(from) && (exists(to) || c.e.reserved.has(c.To)):
		return errs.Errorf(errs.NotDir, "%s is not a directory", c.To)
	case isDir(to):
		return errs.Errorf(errs.IsDir, "%s is a directory", c.To)
	case exists(to):
		return nil
	}
	return c.e.checkAbove(ctx, c.To, false)
}

// resumeRename finds out how far an earlier attempt got, and finishes one that has made
// the new name. If done is false and there is no error, it had no effect.
func (c *change) resumeRename(ctx context.Context, from, to ufs.Info) (done bool, err error) {
	var madeBy string
	if to.Type == ufs.File && c.attrs == nil { // an object store, which copies and deletes
		if _, madeBy, err = c.store.Current(ctx, to.Path); err != nil {
			return false, fromStore(err)
		}
	}
	switch stays := c.Found.is(from); {
	case stays && madeBy == c.ID:
		if err := c.store.Remove(ctx, from, false); !errors.Is(err, errs.Stale) && !errors.Is(err, errs.NotFound) {
			return true, fromStore(err)
		}
		return true, nil
	case stays && c.attrs == nil && isDir(from) && isDir(to): // the new name may be marked, and the old one not yet removed
		c.NoReplace = false
		return false, nil
	case stays: // or, of a directory, another one has taken its name
		return c.Found.resembles(to) && !c.Found.resembles(from), nil
	case c.Found.storedAgain(from): // before or after the attempt
	case madeBy == c.ID, c.attrs != nil && c.Found.resembles(to), c.Found.is(to):
		return true, nil
	}
	return false, errs.Errorf(errs.Unknown, "the rename was interrupted and others have changed the names since, so it may or may not have been made").
		WithHint("check both names")
}
