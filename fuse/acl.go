package fuse

import (
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/internal/attr"
)

// aclFS serves the two extended attributes of POSIX ACLs, and passes all else on. The kernel enforces
// them. It reads them from what came with a node's mode, so the two fit, and no master is asked.
type aclFS struct {
	fileSystem

	fs *fsys
}

func isACL(name string) bool { return name == attr.AccessXattr || name == attr.DefaultXattr }

func aclNamed(p attr.Permissions, name string) attr.ACL {
	if name == attr.AccessXattr {
		return p.ACL
	}
	return p.DefaultACL
}

// shown returns the permissions that the kernel has of a node.
func (a *aclFS) shown(id uint64) (attr.Permissions, gofuse.Status) {
	if t := a.fs.trees; t != nil {
		if n := t.nodes.get(id); n != nil {
			n.mu.Lock()
			defer n.mu.Unlock()
			return n.shown, gofuse.OK
		}
	}
	n := a.fs.table.get(id)
	if n == nil {
		return attr.Permissions{}, again
	}
	v, _ := a.fs.table.state(n)
	if v.draft != nil {
		v.version = v.draft.shows()
	}
	return a.fs.look.permissions(n.dir, v.traits), gofuse.OK
}

func (a *aclFS) GetXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string, dest []byte) (uint32, gofuse.Status) {
	if !isACL(name) {
		return a.fileSystem.GetXAttr(cancel, in, name, dest)
	}
	switch p, status := a.shown(in.NodeId); {
	case status != gofuse.OK:
		return 0, status
	case aclNamed(p, name) == "":
		return 0, gofuse.ENODATA
	default:
		return copyOut(dest, string(aclNamed(p, name)))
	}
}

func (a *aclFS) ListXAttr(cancel <-chan struct{}, in *gofuse.InHeader, dest []byte) (uint32, gofuse.Status) {
	size, status := a.fileSystem.ListXAttr(cancel, in, dest)
	p, _ := a.shown(in.NodeId) // an unknown node has failed above
	for _, name := range []string{attr.AccessXattr, attr.DefaultXattr} {
		if aclNamed(p, name) != "" && (status == gofuse.OK || status == gofuse.ERANGE) {
			var more uint32
			more, status = copyOut(dest[min(int(size), len(dest)):], name+"\x00")
			size += more
		}
	}
	return size, status
}

func (a *aclFS) SetXAttr(cancel <-chan struct{}, in *gofuse.SetXAttrIn, name string, value []byte) gofuse.Status {
	if !isACL(name) {
		return a.fileSystem.SetXAttr(cancel, in, name, value)
	}
	switch p, status := a.shown(in.NodeId); {
	case status != gofuse.OK:
		return status
	case name == attr.DefaultXattr:
		return a.setACL(&in.InHeader, client.AttrChange{DefaultACL: new(attr.ACL(value))})
	default:
		if a.fs.extendedSetXattr && in.SetXAttrFlags&gofuse.SETXATTR_ACL_KILL_SGID != 0 {
			p.Mode &^= syscall.S_ISGID
		}
		return a.setACL(&in.InHeader, client.AttrChange{Mode: new(p.Mode & permissionBits)}.WithACL(attr.ACL(value)))
	}
}

func (a *aclFS) RemoveXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	if !isACL(name) {
		return a.fileSystem.RemoveXAttr(cancel, in, name)
	}
	switch p, status := a.shown(in.NodeId); {
	case aclNamed(p, name) == "":
		return status
	case name == attr.DefaultXattr:
		return a.setACL(in, client.AttrChange{DefaultACL: new(attr.ACL)})
	default:
		return a.setACL(in, client.AttrChange{Mode: new(p.StatMode() & permissionBits), ACL: new(attr.ACL)})
	}
}

func (*fsys) setACL(*gofuse.InHeader, client.AttrChange) gofuse.Status { return gofuse.EROFS }

func (w *writable) setACL(in *gofuse.InHeader, c client.AttrChange) gofuse.Status {
	n := w.table.get(in.NodeId)
	if n == nil {
		return again
	}
	if v, _ := w.table.state(n); v.writable && (!v.attr.IsKept() || !v.attr.KeepsACLs) {
		return w.unsupported("setxattr of ACLs and others", n.path(), "this under-store keeps no ACLs", gofuse.ENOTSUP)
	}
	defer w.lockAttr(n).Unlock()
	return w.setAttr(n, c)
}

func (t *treeFS) setACL(in *gofuse.InHeader, c client.AttrChange) gofuse.Status {
	n := t.nodes.get(in.NodeId)
	if n == nil {
		return t.fileSystem.setACL(in, c)
	}
	if c.Mode != nil && *c.Mode&^0o777 != 0 { // another host may have just dropped a set-ID bit
		e, err := t.trees.Stat(t.fs.req.life, n.inode)
		if err != nil {
			return t.status("setxattr", n, err)
		}
		c.Mode = new(*c.Mode & (e.Attr.Mode | 0o777))
	}
	e, err := t.changing(in.Pid).SetAttr(t.fs.req.life, n.mount, n.inode, c, client.XattrsAny)
	if t.did(e); err != nil {
		return t.status("setxattr", n, err)
	}
	t.showPermissions(n, e)
	return keptACL(c, e)
}

func (b *backFS) setACL(in *gofuse.InHeader, c client.AttrChange) gofuse.Status {
	n := b.node(in.NodeId)
	if n == nil {
		return b.fileSystem.setACL(in, c)
	}
	v, _ := b.w.table.state(n)
	if p := b.w.look.permissions(n.dir, v.traits); v.inode() == nil && p.With(c) == p {
		return gofuse.OK
	} else if c.Mode == nil && !v.attr.Has(attr.UnsetMode) { // it gets a mode with its default ACL
		c.Mode = new(p.Mode & permissionBits)
	}
	e, status := b.setAttr("setxattr", n, in.Pid, c, client.XattrsAny)
	if status != gofuse.OK {
		return status
	}
	b.t.dropPathName(n)
	return keptACL(c, e)
}

// keptACL fails if the leader is of an earlier release, which ignores ACLs.
func keptACL(c client.AttrChange, result *client.Entry) gofuse.Status {
	if c.HasACL() && !result.Attr.KeepsACLs {
		return gofuse.ENOTSUP
	}
	return gofuse.OK
}

// showPermissions returns the mode of e for the kernel, and remembers the ACLs that go with it. The
// kernel would keep the old ones when it finds a node by a new name.
func (t *treeFS) showPermissions(n *treeNode, e *client.Entry) uint32 {
	p := t.fs.look.permissions(e.Dir, traitsOf(e))
	n.mu.Lock()
	old := n.shown
	if e.Attr.CTime.Before(n.shownCTime) && e.Asked.Before(n.shownAt) { // a later answer has overtaken it
		p = old
	} else {
		n.shown, n.shownCTime, n.shownAt = p, e.Attr.CTime, time.Now()
	}
	n.mu.Unlock()
	if old.Mode != 0 && (old.ACL != p.ACL || old.DefaultACL != p.DefaultACL) {
		t.dropAttr(n)
	}
	return p.StatMode() & permissionBits
}
