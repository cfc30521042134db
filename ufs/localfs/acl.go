package localfs

import (
	"cmp"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"millrace/internal/attr"
)

// addACLs completes the attributes of the file or directory at p.
func (p place) addACLs(a *attr.Attr, isDir bool) error {
	path := node(p.dir).path() + "/" + p.name
	read := func(name string) (attr.ACL, error) {
		return attr.ReadACL(func(buf []byte) (int, error) { return unix.Lgetxattr(path, name, buf) })
	}
	access, err := read(attr.AccessXattr)
	if err == nil && isDir {
		a.DefaultACL, err = read(attr.DefaultXattr)
	}
	if a.Apply(attr.Change{ACL: &access}); errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	// One may be too long, or name users that this user namespace lacks.
	if a.KeepsACLs = cmp.Or(a.ACL.Check(), a.DefaultACL.Check()) == nil; !a.KeepsACLs {
		a.ACL, a.DefaultACL = "", ""
	}
	return err
}

func (n node) setPermissions(a attributes, c attr.Change, isNew bool) error {
	if err := c.CheckACLs(a.mode & unix.S_IFMT); err != nil {
		return err
	}
	mode, err := n.setACLs(a, c, isNew)
	if err != nil {
		return err
	}
	if err := n.chmod(a, mode, isNew); err != nil && (!isNew || !isDenied(err)) {
		return fmt.Errorf("change the mode: %w", err)
	}
	return nil
}

// setACLs sets those of a change, and returns the mode for the chmod that follows. Something new that
// cannot have its ACL gets the mode that stands in for it.
func (n node) setACLs(a attributes, c attr.Change, isNew bool) (*uint32, error) {
	if a.is(unix.S_IFLNK) {
		return c.Mode, nil
	}
	set := func(name string, l attr.ACL) error {
		return uninterrupted(func() error { return unix.Setxattr(n.path(), name, []byte(l), 0) })
	}
	var err error
	if c.ACL != nil {
		// One that is equivalent to a mode removes the ACL, with no moment at which the group has the mask.
		p := attr.Permissions{Mode: a.mode}.With(c)
		if c.Mode, err = &p.Mode, set(attr.AccessXattr, cmp.Or(p.ACL, attr.ACLOf(p.Mode))); err == nil {
			c.Mode = new(p.StatMode())
		}
	}
	if c.DefaultACL != nil && a.is(unix.S_IFDIR) && err == nil {
		err = set(attr.DefaultXattr, *c.DefaultACL)
	}
	if err == nil || isNew && isDenied(err) || !c.HasACL() && errors.Is(err, errors.ErrUnsupported) {
		return c.Mode, nil
	}
	return nil, fmt.Errorf("change the ACL: %w", err)
}
