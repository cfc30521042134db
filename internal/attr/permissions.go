package attr

import (
	"cmp"
	"syscall"

	"millrace/internal/errs"
)

// How modes and ACLs change each other.

// Permissions are a mode and the ACLs beside it, as in Attr.
type Permissions struct {
	Mode            uint32 // bits above the lower twelve stay as they are
	ACL, DefaultACL ACL
}

// Permissions returns those of a.
func (a *Attr) Permissions() Permissions { return Permissions{a.Mode, a.ACL, a.DefaultACL} }

// Apply makes the part of a change that is about permissions.
func (a *Attr) Apply(c Change) {
	p := a.Permissions().With(c)
	a.Mode, a.ACL, a.DefaultACL = p.Mode, p.ACL, p.DefaultACL
}

// Behind takes from a the permissions of all who might not be able to search a directory on the way to it. Its owner
// counts as a member of its group. If they are shut out, the directory's owner takes their place.
func (a *Attr) Behind(dir *Attr) {
	searches := func(shift uint) bool { return dir.Mode>>shift&1 != 0 }
	owner, group, other := searches(6), searches(3), searches(0)
	if owner && group && other {
		return
	}
	a.ACL = ""
	if a.UID != dir.UID && (!group || a.GID != dir.GID && !other) {
		a.UID, a.Mode = dir.UID, a.Mode&(0o1077|a.Mode<<3&(a.Mode<<6)&0o700)
	}
	if a.UID == dir.UID && !owner {
		a.Mode &^= 0o700
	}
	if !group || a.GID != dir.GID && !other {
		a.Mode &^= 0o070
	}
	if !other || a.GID != dir.GID && !group {
		a.Mode &^= 0o007
	}
}

// IsPrivate reports whether a mode, which may be nil, keeps anybody from reading.
func IsPrivate(mode *uint32) bool { return mode != nil && *mode&0o444 != 0o444 }

// IsUsual reports whether the mode of something new is the one that objects are shown with, apart from the umask's
// write bits. Such a mode is not worth a line in the attribute index of a write-through bucket.
func IsUsual(mode uint32, isDir bool) bool {
	if isDir {
		return mode&0o1777|0o022 == 0o777
	}
	return mode&0o1777|0o022 == 0o666
}

// StatMode returns the mode as stat(2) shows it and chmod(2) takes it: with an ACL, the group's bits are
// its mask. Only who enforces the ACL may go by it.
func (p Permissions) StatMode() uint32 {
	if p.ACL == "" {
		return p.Mode
	}
	return p.Mode&^0o777 | p.ACL.statMode()
}

// With returns them after a change.
func (p Permissions) With(c Change) Permissions {
	p.Mode = p.Mode&^0o7777 | *cmp.Or(c.Mode, &p.Mode)&0o7777
	p.ACL, p.DefaultACL = *cmp.Or(c.ACL, &p.ACL), *cmp.Or(c.DefaultACL, &p.DefaultACL)
	switch {
	case p.ACL == "":
		return p
	case c.Mode == nil:
	case c.ACL == nil:
		p.ACL = p.ACL.chmod(p.Mode)
	case p.ACL.safeMode()&^p.Mode&0o77 != 0:
		p.ACL = p.ACL.Limit(p.Mode).with(tagOwner, p.Mode>>6)
	default:
		p.ACL = p.ACL.with(tagOwner, p.Mode>>6)
	}
	if p.Mode = p.Mode&^0o777 | p.ACL.safeMode(); !p.ACL.IsExtended() {
		p.ACL = ""
	}
	return p
}

// WithACL returns c with an access ACL, and the mode that goes with that.
func (c Change) WithACL(l ACL) Change {
	p := Permissions{Mode: *cmp.Or(c.Mode, new(uint32))}.With(Change{ACL: &l})
	c.Mode, c.ACL = &p.Mode, &p.ACL
	return c
}

// WithStoredACLs returns c with the ACLs that are stored beside its mode. What has no mode has none.
func (c Change) WithStoredACLs(access, defaults ACL) Change {
	if c.Mode != nil {
		c.ACL, c.DefaultACL = &access, &defaults
	}
	return c
}

// CheckACLs refuses those that a file cannot have. kind is the S_IFMT bits of its mode.
func (c Change) CheckACLs(kind uint32) error {
	if c.HasACL() && kind == syscall.S_IFLNK || OrNone(c.DefaultACL) != "" && kind != syscall.S_IFDIR {
		return errs.Errorf(errs.Invalid, "symbolic links have no ACLs, and only directories have default ones")
	}
	return cmp.Or(OrNone(c.ACL).Check(), OrNone(c.DefaultACL).Check())
}

// HasACL reports whether c sets an ACL that is not empty.
func (c Change) HasACL() bool { return OrNone(c.ACL) != "" || OrNone(c.DefaultACL) != "" }

// OrNone returns the empty ACL for nil.
func OrNone(l *ACL) ACL { return *cmp.Or(l, new(ACL)) }

// Inherit returns the attributes of a file or directory that is made below a default ACL. That
// takes the place of the umask. The ACLs that c has, even empty ones, stay.
func (c Change) Inherit(defaults ACL, isDir bool) Change {
	if defaults == "" {
		return c
	}
	asked := uint32(0o666)
	if isDir {
		asked, c.DefaultACL = 0o777, cmp.Or(c.DefaultACL, &defaults)
	}
	if c.ACL != nil {
		return c
	}
	return c.WithACL(defaults.Limit(*cmp.Or(c.Mode, &asked) | c.Umasked))
}
