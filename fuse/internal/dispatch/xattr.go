package dispatch

import (
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/internal/attr"
)

// POSIX ACLs travel as two extended attributes, and the kernel enforces them. It reads them from what came
// with a node's mode, so the two fit, and no master is asked.

func (d *dispatcher) isACL(name string) bool {
	return d.Look.ACLs && (name == attr.AccessXattr || name == attr.DefaultXattr)
}

func aclNamed(p attr.Permissions, name string) attr.ACL {
	if name == attr.AccessXattr {
		return p.ACL
	}
	return p.DefaultACL
}

func (d *dispatcher) GetXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string, dest []byte) (uint32, gofuse.Status) {
	if !d.isACL(name) {
		return d.kindOf(in.NodeId).GetXAttr(cancel, in, name, dest)
	}
	switch p, status := d.kindOf(in.NodeId).Permissions(in.NodeId); {
	case status != gofuse.OK:
		return 0, status
	case aclNamed(p, name) == "":
		return 0, gofuse.ENODATA
	default:
		return fileattr.CopyOut(dest, string(aclNamed(p, name)))
	}
}

func (d *dispatcher) ListXAttr(cancel <-chan struct{}, in *gofuse.InHeader, dest []byte) (uint32, gofuse.Status) {
	size, status := d.kindOf(in.NodeId).ListXAttr(cancel, in, dest)
	p, _ := d.kindOf(in.NodeId).Permissions(in.NodeId) // an unknown node has failed above
	for _, name := range []string{attr.AccessXattr, attr.DefaultXattr} {
		if aclNamed(p, name) != "" && (status == gofuse.OK || status == gofuse.ERANGE) {
			var more uint32
			more, status = fileattr.CopyOut(dest[min(int(size), len(dest)):], name+"\x00")
			size += more
		}
	}
	return size, status
}

func (d *dispatcher) SetXAttr(cancel <-chan struct{}, in *gofuse.SetXAttrIn, name string, value []byte) gofuse.Status {
	if !d.isACL(name) {
		return d.changerOf(in.NodeId).SetXAttr(cancel, in, name, value)
	}
	switch p, status := d.kindOf(in.NodeId).Permissions(in.NodeId); {
	case status != gofuse.OK:
		return status
	case name == attr.DefaultXattr:
		return d.changerOf(in.NodeId).SetACL(&in.InHeader, client.AttrChange{DefaultACL: new(attr.ACL(value))})
	default:
		if d.Kernel.Has(gofuse.CAP_SETXATTR_EXT) && in.SetXAttrFlags&gofuse.SETXATTR_ACL_KILL_SGID != 0 {
			p.Mode &^= syscall.S_ISGID
		}
		return d.changerOf(in.NodeId).SetACL(&in.InHeader, client.AttrChange{Mode: new(p.Mode & fileattr.PermissionBits)}.WithACL(attr.ACL(value)))
	}
}

func (d *dispatcher) RemoveXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	if !d.isACL(name) {
		return d.changerOf(in.NodeId).RemoveXAttr(cancel, in, name)
	}
	switch p, status := d.kindOf(in.NodeId).Permissions(in.NodeId); {
	case aclNamed(p, name) == "":
		return status
	case name == attr.DefaultXattr:
		return d.changerOf(in.NodeId).SetACL(in, client.AttrChange{DefaultACL: new(attr.ACL)})
	default:
		return d.changerOf(in.NodeId).SetACL(in, client.AttrChange{Mode: new(p.StatMode() & fileattr.PermissionBits), ACL: new(attr.ACL)})
	}
}
