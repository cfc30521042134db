package pathfs

import (
	"cmp"
	"strings"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/access"
)

// SetAttr implements dispatch.Changer.
func (w *Through) SetAttr(_ <-chan struct{}, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	n := w.table.get(in.NodeId)
	if n == nil {
		return kernel.Retry
	}
	defer w.lockAttr(n).Unlock()
	change := fileattr.ChangeOf(in)
	if in.Valid&gofuse.FATTR_SIZE != 0 {
		if status := w.truncate(n, in); status != gofuse.OK {
			return status
		}
		change.MTime = nil // the truncation has set it
	}
	if v, _ := w.table.state(n); !v.Attr.IsKept() && !v.Strict && v.Writable {
		change = w.forIndex(n, v, change, in.Valid&gofuse.FATTR_MTIME_NOW != 0)
	}
	if status := w.setAttr(n, change); status != gofuse.OK {
		return status
	}
	v, _ := w.table.state(n)
	w.fillAttr(&out.Attr, n, v)
	return gofuse.OK
}

// forIndex returns the part of a change that the attribute index of a bucket has to keep. It leaves out what the
// object is shown with anyway. A mode comes with the owner that it is meant for. now says that the time is the present.
func (w *Through) forIndex(n *node, v shown, c client.AttrChange, now bool) client.AttrChange {
	const precision = 2 * time.Second // of an object's own time
	if v.draft != nil {
		v.version = v.draft.shows()
	}
	if c.ATime = nil; now && time.Since(v.mtime.Time()).Abs() < precision {
		c.MTime = nil
	}
	owner := w.Look.Owner(v.Attr)
	owner = gofuse.Owner{Uid: *cmp.Or(c.UID, &owner.Uid), Gid: *cmp.Or(c.GID, &owner.Gid)}
	mode := w.Look.Permissions(n.dir, v.Traits).Mode
	mode = mode&^fileattr.PermissionBits | *cmp.Or(c.Mode, &mode)&fileattr.PermissionBits
	switch {
	case access.HasMode(v.Attr):
	case w.Look.IsPlain(mode, owner):
		c.Mode, c.UID, c.GID = nil, nil, nil
	case cmp.Or(c.Mode, c.UID, c.GID) != nil:
		c.Mode, c.UID, c.GID = new(mode&fileattr.PermissionBits), &owner.Uid, &owner.Gid
	}
	return c
}

// lockAttr locks the path of a node for a change of attributes. That of a file may end its
// version, which is to its readers as a rename is.
func (w *Through) lockAttr(n *node) *pathlock.Lock {
	if n.dir {
		return w.lockPath(pathlock.Change, target{node: n})
	}
	return w.lockPath(pathlock.Move, target{node: n})
}

// truncate sets the size. ftruncate(2) is a write; truncate(2) commits, since no close follows it.
func (w *Through) truncate(n *node, in *gofuse.SetAttrIn) gofuse.Status {
	resize := func(d *draft) gofuse.Status {
		err := d.truncate(int64(in.Size))
		d.wrote(in.LockOwner)
		return w.draftStatus("truncate", d, err)
	}
	if o, ok := w.opened(in.Fh); ok && o.draft != nil {
		return resize(o.draft)
	}
	d, status := w.hold(n, &in.Caller, in.Size == 0)
	if status != gofuse.OK {
		return status
	}
	defer w.letGo(d)
	if status := resize(d); status != gofuse.OK {
		return status
	}
	return w.commit(d)
}

// setAttr changes the attributes of a node, whose path the caller has locked.
func (w *Through) setAttr(n *node, c client.AttrChange) gofuse.Status {
	v, _ := w.table.state(n)
	switch {
	case !v.Writable:
		return w.readOnly(n)
	case c.IsZero():
		return gofuse.OK
	case !v.Attr.IsKept() && v.Strict:
		return w.unsupported("chmod, chown or utimes", n.path(), "this under-store has attributes=strict", gofuse.ENOTSUP)
	case v.draft != nil && repeatsWALOwner(n.path(), c, v.draft.writer.Entry()):
		return gofuse.OK
	case v.draft == nil && n.removed.Load():
		w.table.amend(n, c)
		return gofuse.OK
	}
	p := n.path()
	if c.MTime != nil {
		w.touched.Remove(p)
	}
	var err error
	if d := cmp.Or(v.draft, w.table.draftAt(p, false)); d != nil {
		err = d.setAttr(c)
		if changes, dirty := d.writer.Progress(); err == nil && !dirty {
			w.stored(d, changes)
		}
	} else {
		err = w.keepingBytes(p, func(ifVersion string) (*client.Entry, error) {
			return w.changer.SetAttr(w.Req.Life, p, ifVersion, c)
		})
	}
	if err != nil {
		return w.refused("setattr", p, err)
	}
	return gofuse.OK
}

// repeatsWALOwner reports whether a change is the fchown(2) with which SQLite opens those files as root,
// before it locks them. A new version would fail the mount that is writing them. e may be nil.
func repeatsWALOwner(p string, c client.AttrChange, e *client.Entry) bool {
	uid, gid := c.UID, c.GID
	c.UID, c.GID = nil, nil
	return (strings.HasSuffix(p, locktable.IndexSuffix) || strings.HasSuffix(p, locktable.LogSuffix)) &&
		c.IsZero() && uid != nil && gid != nil && e != nil && e.Attr.IsKept() && *uid == e.Attr.UID && *gid == e.Attr.GID
}

// SetXAttr implements dispatch.Changer.
func (w *Through) SetXAttr(_ <-chan struct{}, in *gofuse.SetXAttrIn, name string, value []byte) gofuse.Status {
	return w.setXattr(in.NodeId, name, append([]byte{}, value...), in.Flags)
}

// RemoveXAttr implements dispatch.Changer.
func (w *Through) RemoveXAttr(_ <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	return w.setXattr(in.NodeId, name, nil, unix.XATTR_REPLACE)
}

// setXattr sets an extended attribute, or with a nil value removes it.
func (w *Through) setXattr(id uint64, name string, value []byte, flags uint32) gofuse.Status {
	n := w.table.get(id)
	if n == nil {
		return kernel.Retry
	}
	switch v, _ := w.table.state(n); {
	case !v.Writable:
		return w.readOnly(n)
	case !fileattr.IsKept(name):
		cause := name + " cannot be changed: only user.* is kept, without user.millrace.*"
		return w.unsupported("setxattr of ACLs and others", n.path(), cause, gofuse.ENOTSUP)
	case !v.Attr.IsKept():
		return w.unsupported("setxattr", n.path(), "this under-store keeps no extended attributes", gofuse.ENOTSUP)
	}
	defer w.lockAttr(n).Unlock()
	if flags != 0 {
		all, err := w.keptXattrs(w.Req.Life, n)
		switch _, there := all[name]; {
		case err != nil:
			return w.refused("setxattr", n.path(), err)
		case there && flags&unix.XATTR_CREATE != 0:
			return gofuse.Status(syscall.EEXIST)
		case !there && flags&unix.XATTR_REPLACE != 0:
			return gofuse.ENODATA
		}
	}
	return w.setAttr(n, client.AttrChange{Xattrs: map[string][]byte{name: value}})
}

// SetACL implements dispatch.Changer.
func (w *Through) SetACL(in *gofuse.InHeader, c client.AttrChange) gofuse.Status {
	n := w.table.get(in.NodeId)
	if n == nil {
		return kernel.Retry
	}
	if v, _ := w.table.state(n); v.Writable && (!v.Attr.IsKept() || !v.Attr.KeepsACLs) {
		return w.unsupported("setxattr of ACLs and others", n.path(), "this under-store keeps no ACLs", gofuse.ENOTSUP)
	}
	defer w.lockAttr(n).Unlock()
	return w.setAttr(n, c)
}
