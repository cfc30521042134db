package modes

import (
	"cmp"
	"context"
	"path"
	"syscall"
	"time"

	"millrace/block"
	"millrace/cachemaster/namespace"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

const setID = syscall.S_ISUID | syscall.S_ISGID

func (f file) isSticky() bool { return f.attr != nil && f.attr.Mode&syscall.S_ISVTX != 0 }

// create refuses a new name.
func (c *Checker) create(at place) error {
	return c.need(at.dir, access.MayWrite|access.MaySearch, "change the directory")
}

// make is create for a name that must be free.
func (c *Checker) make(at place) error {
	if err := c.create(at); err == nil || !at.exists() {
		return err
	}
	return errs.Exists
}

// replace refuses to take a name from whatever has it.
func (c *Checker) replace(at place) error {
	if err := c.create(at); err != nil || !at.exists() || !at.dir.isSticky() || c.account.Owns(at.dir.attr) || c.account.Owns(at.attr) {
		return err
	}
	return c.refuse(at.file, "take from its sticky directory")
}

// remove is replace for a name that must exist.
func (c *Checker) remove(at place) error {
	if err := c.replace(at); err == nil || !at.absent {
		return err
	}
	return errs.NotFound
}

func (c *Checker) rename(from, to place) error {
	err := cmp.Or(c.remove(from), c.replace(to))
	if err == nil && from.isDir() && path.Dir(from.path) != path.Dir(to.path) { // its ".." changes
		err = c.need(from.file, access.MayWrite, "move")
	}
	return err
}

// hardLink goes by Linux's protected_hardlinks.
func (c *Checker) hardLink(from, to place) error {
	if c.account.Owns(from.attr) {
		return c.make(to)
	} else if from.removed {
		return errRemoved
	}
	return cmp.Or(c.read(from), c.write(from), c.make(to))
}

// write refuses to change the bytes of a file, or to create it. What has no mode goes by its directory.
func (c *Checker) write(at place) error {
	if at.attr == nil || at.isLink() {
		return c.replace(at)
	}
	return c.need(at.file, access.MayWrite, "write")
}

// commit is write, and returns the part of some attributes that the file gets with its bytes.
func (c *Checker) commit(at place, a attr.Change) (attr.Change, error) {
	switch {
	case at.attr == nil || at.isLink():
		a = c.owned(at, a, false)
	case c.account.Owns(at.attr):
		if a.GID != nil && !c.account.InGroup(*a.GID) {
			a.GID = nil
		}
		a = c.byOwner(a, at.attr)
	default:
		if a = withoutRights(a); at.attr.Mode&setID != 0 {
			a.Mode = withoutSetID(at.attr)
		}
	}
	return a, c.write(at)
}

// setsRights reports whether a change has a mode, an owner or an ACL.
func setsRights(a attr.Change) bool { return cmp.Or(a.Mode, a.UID, a.GID) != nil || a.HasACL() }

func withoutRights(a attr.Change) attr.Change {
	a.Mode, a.UID, a.GID, a.ACL, a.DefaultACL = nil, nil, nil, nil, nil
	return a
}

func withoutSetID(has *attr.Attr) *uint32 { return new(has.Permissions().StatMode() &^ setID) }

// byOwner returns a change as the owner of a file may make it.
func (c *Checker) byOwner(a attr.Change, has *attr.Attr) attr.Change {
	if a.Mode == nil && a.ACL != nil {
		a.Mode = new(has.Permissions().With(a).Mode)
	}
	a.UID, a.Mode = nil, c.settable(a.Mode, *cmp.Or(a.GID, &has.GID))
	return a
}

// settable returns a mode, which may be nil, without the setgid of a foreign group.
func (c *Checker) settable(mode *uint32, gid uint32) *uint32 {
	if mode != nil && *mode&syscall.S_ISGID != 0 && !c.account.InGroup(gid) {
		return new(*mode &^ syscall.S_ISGID)
	}
	return mode
}

// getsOwner reports whether something new needs one. A plain object among others stays plain: an owner
// would keep it in the masters' tree or in the attribute index for good.
func getsOwner(at place, a attr.Change) bool {
	return namespace.IsFileSystem(at.mount) || setsRights(a) || at.mount.Back != nil && at.dir.attr != nil
}

// owned returns the attributes of something that the account makes.
func (c *Checker) owned(at place, a attr.Change, isDir bool) attr.Change {
	if !getsOwner(at, a) {
		if isDir && !at.exists() {
			c.g.makers.Add(at.path, c.account.UID)
		}
		return a
	}
	a.UID = new(c.account.UID)
	if dir := at.dir.attr; dir != nil && dir.Mode&syscall.S_ISGID != 0 {
		a.GID = new(dir.GID)
	} else if a.GID == nil || !c.account.InGroup(*a.GID) {
		a.GID = new(c.account.GID())
	}
	if !isDir {
		a.Mode = c.settable(a.Mode, *a.GID)
	}
	return a
}

// setAttr refuses what chmod(2), chown(2), utimensat(2) and setxattr(2) do, and returns what is set.
func (c *Checker) setAttr(ctx context.Context, at place, a attr.Change) (attr.Change, error) {
	has := at.attr
	switch {
	case a.IsZero() || at.absent:
		return a, nil
	case has == nil:
		return c.claim(ctx, at, a)
	case differs(a.UID, has.UID), differs(a.GID, has.GID) && (!c.account.Owns(has) || !c.account.InGroup(*a.GID)):
		return a, c.refuse(at.file, "give away")
	case c.account.Owns(has):
		return c.byOwner(a, has), nil
	case !followsWrite(a, has):
		return a, c.refuse(at.file, "change the attributes of")
	}
	if a.UID, a.GID = nil, nil; a.Mode != nil {
		a.Mode = withoutSetID(has)
	}
	return a, c.write(at)
}

// claim is setAttr for an object without a mode. Who gives it one becomes its owner, and so is not locked
// out. Only its maker gets a directory that has files, since those may be other users'.
func (c *Checker) claim(ctx context.Context, at place, a attr.Change) (attr.Change, error) {
	if err := c.write(at); err != nil || !setsRights(a) {
		return a, err
	}
	f, err := c.g.Namespace.Stat(ctx, at.path, false)
	isDir, shared := f.Info.Type == ufs.Dir, at.path == string(at.mount.Path)
	if isDir {
		for _, err = range c.g.Namespace.Ordered(ctx, at.path, namespace.Part{Want: 1}, func(ufs.LeftOut) {}) {
			shared = true
			break
		}
	}
	switch maker, known := c.g.makers.Get(at.path); {
	case err != nil || !shared:
	case c.isDefault(a):
		return withoutRights(a), nil
	case !known || maker != c.account.UID:
		return a, errs.Errorf(errs.Permission, "%s may not set the mode, owner or ACL of %s, which has files and no owner",
			c.account.Name(), at.path).WithHint("an administrator can give it one with chown")
	}
	return c.owned(at, a, isDir), err
}

// isDefault reports whether a change gives a directory the rights that the account's mounts show for one without a mode.
func (c *Checker) isDefault(a attr.Change) bool {
	return !a.HasACL() && !differs(a.Mode, 0o755) && !differs(a.UID, c.account.UID) && !differs(a.GID, c.account.GID())
}

func differs(want *uint32, has uint32) bool { return want != nil && *want != has }

// followsWrite reports whether all writers may make a change: it at most drops the set-ID bits of a file, and
// sets times to now.
func followsWrite(a attr.Change, has *attr.Attr) bool {
	isNow := func(t *time.Time) bool { return t == nil || time.Since(*t).Abs() < block.ClockSkew }
	isFile := has.Inode != nil && has.Inode.Type == syscall.S_IFREG
	drops := a.Mode != nil && isFile && has.Mode&setID != 0 && (*a.Mode == has.Mode&^setID || *a.Mode == *withoutSetID(has))
	return (a.Mode == nil || drops) && cmp.Or(a.ACL, a.DefaultACL) == nil && isNow(a.ATime) && isNow(a.MTime)
}

// Copied returns the attributes of the copy that an account, which may be nil, makes of a file. As with
// cp -p, it is the account's own. If it changes its group, that gets no more than others.
func Copied(by *access.Account, a attr.Change, isDir bool) attr.Change {
	if by == nil || cmp.Or(a.Mode, a.UID, a.GID) == nil {
		return a
	}
	mode := *cmp.Or(a.Mode, new(uint32))
	if a.UID == nil || *a.UID != by.UID {
		if a.UID, mode = new(by.UID), mode&^setID|0o400; isDir {
			mode |= 0o100
		}
	}
	if a.GID == nil || !by.InGroup(*a.GID) {
		a.GID, mode = new(by.GID()), mode&^(syscall.S_ISGID|^mode&0o7<<3)
		if a.HasACL() {
			a = a.WithStoredACLs(attr.OrNone(a.ACL).ForOtherGroup(), attr.OrNone(a.DefaultACL).ForOtherGroup())
		}
	}
	if a.Mode != nil {
		a.Mode = &mode
	}
	return a
}
