package tree

import (
	"cmp"
	"syscall"

	"millrace/api"
	"millrace/api/wire"
	"millrace/internal/attr"
)

// HasACL reports whether n has an access or a default ACL.
func (n Inode) HasACL() bool { return len(n.GetAcl())+len(n.GetDefaultAcl()) > 0 }

func (n Inode) permissions() attr.Permissions {
	return attr.Permissions{Mode: n.GetMode(), ACL: attr.ACL(n.GetAcl()), DefaultACL: attr.ACL(n.GetDefaultAcl())}
}

// Apply gives n the mode, owner and ACLs of a change, and does not save it.
func (n Inode) Apply(c attr.Change) {
	p := n.permissions().With(c)
	n.Mode, n.Acl, n.DefaultAcl = p.Mode, []byte(p.ACL), []byte(p.DefaultACL)
	n.Uid, n.Gid = *cmp.Or(c.UID, &n.Uid), *cmp.Or(c.GID, &n.Gid)
}

// inherited returns the attributes of something that is made in the directory n.
func (n Inode) inherited(kind uint32, a *api.AttrChange) *api.AttrChange {
	if len(n.GetDefaultAcl()) == 0 || kind == syscall.S_IFLNK {
		return a
	}
	return wire.FromChange(wire.ToChange(a).Inherit(attr.ACL(n.GetDefaultAcl()), kind == syscall.S_IFDIR))
}
