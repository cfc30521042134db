package treefs

import (
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// SetAttr implements dispatch.Changer.
func (t *FS) SetAttr(_ <-chan struct{}, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	n := t.nodes.get(in.NodeId)
	if in.Valid&gofuse.FATTR_FH == 0 && t.mustLookAgain(in.Pid, n) {
		return kernel.Retry
	}
	return t.setAttr(n, in, out)
}

func (t *FS) setAttr(n *node, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	change, resized := fileattr.ChangeOf(in), in.Valid&gofuse.FATTR_SIZE != 0
	if resized {
		if status := t.resize(n, in); status != gofuse.OK {
			return status
		}
		change.MTime = nil // the truncation has set it
	}
	e, err := n.known(), error(nil)
	switch later := n.setLater(change); {
	case resized && change.IsZero() && e == nil:
		e, err = t.Leader.Stat(t.Req.Life, n.inode)
	case resized && change.IsZero(), later && e != nil && change.Mode == nil && t.keepsOwner(n, change):
	default:
		e, err = t.Changing(in.Pid).SetAttr(t.Req.Life, n.mount, n.inode, change, client.XattrsAny)
		t.did(e)
	}
	if err != nil {
		return t.status("setattr", n, err)
	}
	t.fillAttr(&out.Attr, n, e)
	out.SetTimeout(t.answers.give(n, e))
	return gofuse.OK
}

// keepsOwner reports whether a change names no owner, or the present one. tar names that for each file, and under
// a lease this needs no call.
func (t *FS) keepsOwner(n *node, c client.AttrChange) bool {
	same := func(a *client.Attr) bool {
		return a.Mode&(syscall.S_ISUID|syscall.S_ISGID) == 0 &&
			(c.UID == nil || a.Has(attr.UnsetUID) && a.UID == *c.UID) && (c.GID == nil || a.Has(attr.UnsetGID) && a.GID == *c.GID)
	}
	if c.UID == nil && c.GID == nil {
		return true
	} else if !same(n.known().Attr) {
		return false
	}
	e, err := t.Leader.Stat(t.Req.Life, n.inode)
	return err == nil && same(e.Attr)
}

// setLater has the commit that is due set the times of a change. It reports whether one is due.
func (n *node) setLater(c client.AttrChange) bool {
	n.io.Lock()
	defer n.io.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	u := n.unsaved
	if u == nil {
		return false
	}
	if u.ctime = time.Now(); c.MTime != nil {
		u.mtime = *c.MTime
	}
	if c.ATime != nil {
		u.atime = *c.ATime
	}
	return true
}

// SetACL implements dispatch.Changer.
func (t *FS) SetACL(in *gofuse.InHeader, c client.AttrChange) gofuse.Status {
	n := t.nodes.get(in.NodeId)
	if t.mustLookAgain(in.Pid, n) {
		return kernel.Retry
	}
	if c.Mode != nil && *c.Mode&^0o777 != 0 { // another host may have just dropped a set-ID bit
		e, err := t.Leader.Stat(t.Req.Life, n.inode)
		if err != nil {
			return t.status("setxattr", n, err)
		}
		c.Mode = new(*c.Mode & (e.Attr.Mode | 0o777))
	}
	e, err := t.Changing(in.Pid).SetAttr(t.Req.Life, n.mount, n.inode, c, client.XattrsAny)
	if t.did(e); err != nil {
		return t.status("setxattr", n, err)
	}
	t.showPermissions(n, e)
	return gofuse.OK
}

// showPermissions returns the mode of e for the kernel, and remembers the ACLs that go with it. The
// kernel would keep the old ones when it finds a node by a new name.
func (t *FS) showPermissions(n *node, e *client.Entry) uint32 {
	p := t.Look.Permissions(e.Dir, fileattr.TraitsOf(e))
	n.mu.Lock()
	old := n.shown
	if e.Attr.CTime.Before(n.shownCTime) && e.Asked.Before(n.shownAt) { // a later answer has overtaken it
		p = old
	} else {
		n.shown, n.shownCTime, n.shownAt = p, e.Attr.CTime, time.Now()
	}
	t.nodes.record(n) // each answer with a node comes by here
	n.mu.Unlock()
	if old.Mode != 0 && (old.ACL != p.ACL || old.DefaultACL != p.DefaultACL) {
		t.dropAttr(n)
	}
	return p.StatMode() & fileattr.PermissionBits
}

// Permissions implements dispatch.Nodes.
func (t *FS) Permissions(id uint64) (attr.Permissions, gofuse.Status) {
	n := t.nodes.get(id)
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.shown, gofuse.OK
}

// GetAttr asks the leader. For a directory or an open file a recent answer does, since the kernel
// asks after each change in it. For an open file the last one does while there is no leader.
func (t *FS) GetAttr(cancel <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	return t.getAttr(cancel, t.nodes.get(in.NodeId), in, out)
}

func (t *FS) getAttr(cancel <-chan struct{}, n *node, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	if n.isLost() {
		return openfile.LostAttr(in)
	}
	e := n.known()
	if e == nil || t.answers.validity(e) == 0 || !e.Dir && e.Asked.Before(*t.changed.Load()) {
		ctx, came := t.Req.Context(cancel, in.Pid), time.Now()
		defer ctx.End()
		switch fresh, err := t.Leader.Stat(ctx, n.inode); {
		case err == nil && t.isGone(n, e, fresh, came) && t.Retries.ExpectOnce(in.Pid, n.id, n.path()):
			return kernel.Retry
		case err == nil:
			e = fresh
		case e != nil && errs.KindOf(err) == errs.Stale && !t.mayBeMisnamed(n, "", came): // an open pipe or directory
			t.fillAttr(&out.Attr, n, e)
			out.Nlink = 0
			return gofuse.OK
		case e == nil || e.Inode().Type != fileattr.TypeFile && n.id != kernel.RootID:
			return t.status("getattr", n, err)
		}
	}
	t.fillAttr(&out.Attr, n, e)
	out.SetTimeout(t.answers.give(n, e))
	return gofuse.OK
}

// fillAttr enters what the leader has said of a node, and shows the node.
func (t *FS) fillAttr(a *gofuse.Attr, n *node, e *client.Entry) {
	v := n.show(e)
	if t.noteEdit(n, e); v.news {
		t.dropPages(n)
	}
	inode := v.Inode()
	*a = gofuse.Attr{
		Ino: t.number(n), Size: uint64(v.Size), Blocks: uint64(v.bytes+fileattr.StatBlock-1) / fileattr.StatBlock, Blksize: fileattr.IOSize,
		Mode: inode.Type | t.showPermissions(n, &v.Entry), Nlink: inode.Links, Rdev: inode.Device, Owner: t.Look.Owner(v.Attr),
	}
	switch {
	case v.Dir:
		a.Blksize = 4096
	case v.IsLink():
		a.Mode, a.Size = fileattr.TypeLink|0o777, uint64(len(v.Attr.Link))
	}
	atime, mtime, ctime := orEpoch(v.atime), orEpoch(v.MTime), orEpoch(v.ctime)
	a.SetTimes(&atime, &mtime, &ctime)
}

// number returns the inode number that programs see. An object keeps its own when it enters the tree.
func (t *FS) number(n *node) uint64 {
	if n.back {
		return t.Numbers.Of(n.inode)
	}
	return n.inode
}

// orEpoch undoes that entries have the zero time for 1970-01-01.
func orEpoch(t time.Time) time.Time {
	if t.IsZero() {
		return time.Unix(0, 0)
	}
	return t
}
