package pathfs

import (
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/pathlock"
	"millrace/fuse/internal/treefs"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// Back makes the changes of under-stores with write-back that come by path nodes, and implements
// dispatch.WriteBack. Each is one operation of the tree, made with a path lock as in Through.
//
// A file that was opened for writing before its under-store had write-back keeps its draft, and
// is left to Through, whose calls by path reach the tree too.
type Back struct {
	w *Through
	t *treefs.FS
}

// Has reports whether the changes of a node go to a tree.
func (b *Back) Has(id uint64) bool { return b.node(id) != nil }

// node returns the path node of an ID if its changes go to a tree; else nil.
func (b *Back) node(id uint64) *node {
	n := b.w.table.get(id)
	if n == nil || n.removed.Load() {
		return nil
	}
	if v, _ := b.w.table.state(n); !v.Back || !v.Writable || b.w.table.draftAt(n.path(), false) != nil {
		return nil
	}
	return n
}

// change calls do with the tree's name for a target, whose path the caller has locked. The entry that
// it returns may be nil, and counts as asked for before the change.
func (b *Back) change(op string, at target, do func(client.Name) (*client.Entry, error)) (*client.Entry, gofuse.Status) {
	var e *client.Entry
	asked := time.Now()
	name, err := b.w.nameOf(at)
	if err == nil {
		e, err = do(name)
	}
	if b.t.Changed(e); err != nil {
		return nil, b.refused(op, at, name.Mount, err)
	}
	if e != nil {
		own := *e
		own.Asked, e = asked, &own
	}
	return e, gofuse.OK
}

// refused answers a change that failed. If the under-store has lost its tree or was bound anew, the
// kernel is to repeat it.
func (b *Back) refused(op string, at target, mount uint64, err error) gofuse.Status {
	if kind := errs.KindOf(err); kind == errs.Stale || kind == errs.Invalid || kind == errs.Unsupported {
		asked := time.Now()
		e, _ := b.w.Entries.Stat(b.w.Req.Life, at.node.path(), asked, client.StatOptions{WithTicket: true}) // else the first error counts
		if e != nil && (!e.WriteBack || e.MountID != mount) {
			b.w.table.turn(at.node, e, asked)
			return kernel.Retry
		}
	}
	return b.w.refused(op, at.path(), err)
}

// lookup has an object enter the tree if the thread was sent back to write it: the kernel does not
// repeat a call twice.
func (b *Back) lookup(cancel <-chan struct{}, in *gofuse.InHeader, parent *node, name string, out *gofuse.EntryOut) gofuse.Status {
	status := b.w.lookup(cancel, in, parent, name, out)
	if status == gofuse.ENOENT || status == gofuse.OK && out.NodeId == 0 {
		b.w.Retries.Missed(in.Pid, name)
	}
	if status != gofuse.OK && len(name) > kernel.MaxNewName && b.node(in.NodeId) != nil { // only keys from outside are so long
		return gofuse.Status(syscall.ENAMETOOLONG)
	}
	if status != gofuse.OK || out.Mode&syscall.S_IFMT != fileattr.TypeFile {
		return status
	}
	n := b.node(out.NodeId)
	switch expected, toWrite := b.w.Retries.Expects(in.Pid, name); {
	case !expected || n == nil:
	case !toWrite:
		b.w.Retries.Found(in.Pid, name, n.id)
	default:
		if e, _ := b.adopt("open", n, in.Pid); e != nil && b.t.Serves(e) { // else its OPEN fails
			b.w.table.forget(n.id, 1)
			b.t.ReplyFile(out, e, e.Asked, in.Pid)
		}
	}
	return gofuse.OK
}

// adopt has what a node stands for enter the tree.
func (b *Back) adopt(op string, n *node, pid uint32) (*client.Entry, gofuse.Status) {
	return b.setAttr(op, n, pid, client.AttrChange{}, client.XattrsAny)
}

// setAttr is adopt with a change of attributes.
func (b *Back) setAttr(op string, n *node, pid uint32, c client.AttrChange, want client.XattrCondition) (*client.Entry, gofuse.Status) {
	trees := b.t.Changing(pid)
	defer b.w.lockPath(pathlock.Change, target{node: n}).Unlock()
	e, status := b.change(op, target{node: n}, func(at client.Name) (*client.Entry, error) {
		return trees.SetAttrAt(b.w.Req.Life, at, "", c, want)
	})
	if status == gofuse.OK {
		b.learn(n.path(), e)
		b.w.entered(n, e)
	}
	return e, status
}

// learn enters what a change has left at a path.
func (b *Back) learn(p string, e *client.Entry) {
	own := *e
	if own.Path = p; e.Dir { // a file may have other names too
		own.ValidUntil = b.w.Entries.OwnUntil(p)
	}
	b.w.learn(&own)
}

// OpenToWrite sends who wants to write an object to its file in the tree.
func (b *Back) OpenToWrite(_ <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	e, status := b.borrow("open", b.w.table.get(in.NodeId), in.Pid)
	if status != gofuse.OK {
		return status
	}
	return b.t.OpenBorrowed(e, in, out)
}

// borrow adopts an object that is to be written, and sends the thread back to find its tree node. One
// that returns to the path node has no name to look up, as with a file that is bind-mounted by itself.
// Unless others read the object by that node, it gets the tree's file.
func (b *Back) borrow(op string, n *node, pid uint32) (*client.Entry, gofuse.Status) {
	e, status := b.adopt(op, n, pid)
	if status != gofuse.OK && status != gofuse.ENOENT {
		return nil, status
	}
	b.w.Retries.Expect(pid, n.path(), true)
	if v, idle := b.w.table.state(n); !b.w.Retries.IsRepeated(pid, n.path()) || !idle && v.size > 0 {
		return nil, kernel.Retry
	}
	if e == nil || e.Inode().Type != fileattr.TypeFile {
		return nil, gofuse.ENOENT
	}
	return e, gofuse.OK
}

// SetAttr implements dispatch.Changer.
func (b *Back) SetAttr(_ <-chan struct{}, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	n := b.w.table.get(in.NodeId)
	if status, borrowed := b.t.SetAttrIfBorrowed(in, out); borrowed {
		return status
	}
	v, _ := b.w.table.state(n)
	b.w.fillAttr(&out.Attr, n, v)
	size, resized := in.GetSize()
	switch change := fileattr.ChangeOf(in); {
	case v.Inode() == nil && isShown(change, &out.Attr) && (!resized || size == out.Size):
	case resized:
		file, status := b.borrow("truncate", n, in.Pid)
		if status != gofuse.OK {
			return status
		}
		return b.t.SetAttrOf(file, in, out)
	case !change.IsZero():
		if _, status := b.setAttr("setattr", n, in.Pid, change, client.XattrsAny); status != gofuse.OK {
			return status
		}
		b.w.dropPathName(n)
		v, _ = b.w.table.state(n)
		b.w.fillAttr(&out.Attr, n, v)
	}
	return gofuse.OK
}

// isShown reports whether a change sets only what programs see already.
func isShown(c client.AttrChange, a *gofuse.Attr) bool {
	is := func(set *uint32, shown uint32) bool { return set == nil || *set == shown }
	isAt := func(set *time.Time, shown time.Time) bool { return set == nil || set.Equal(shown) }
	return is(c.Mode, a.Mode&fileattr.PermissionBits) && is(c.UID, a.Uid) && is(c.GID, a.Gid) && isAt(c.ATime, a.AccessTime()) && isAt(c.MTime, a.ModTime())
}

// SetXAttr implements dispatch.Changer.
func (b *Back) SetXAttr(cancel <-chan struct{}, in *gofuse.SetXAttrIn, name string, value []byte) gofuse.Status {
	if fileattr.IsKept(name) {
		return b.setXattr(b.w.table.get(in.NodeId), in.Pid, name, append([]byte{}, value...), fileattr.XattrCondition(in.Flags))
	}
	return b.w.SetXAttr(cancel, in, name, value)
}

// RemoveXAttr implements dispatch.Changer.
func (b *Back) RemoveXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	if fileattr.IsKept(name) {
		return b.setXattr(b.w.table.get(in.NodeId), in.Pid, name, nil, client.XattrsPresent)
	}
	return b.w.RemoveXAttr(cancel, in, name)
}

// setXattr sets an extended attribute, or with a nil value removes it.
func (b *Back) setXattr(n *node, pid uint32, name string, value []byte, want client.XattrCondition) gofuse.Status {
	if v, _ := b.w.table.state(n); v.Attr == nil && want == client.XattrsPresent {
		return gofuse.ENODATA
	}
	_, status := b.setAttr("setxattr", n, pid, client.AttrChange{Xattrs: map[string][]byte{name: value}}, want)
	if status == gofuse.ENOENT && want == client.XattrsPresent {
		return gofuse.ENODATA
	} else if status == gofuse.OK {
		b.w.dropPathName(n)
	}
	return status
}

// SetACL implements dispatch.Changer.
func (b *Back) SetACL(in *gofuse.InHeader, c client.AttrChange) gofuse.Status {
	n := b.w.table.get(in.NodeId)
	v, _ := b.w.table.state(n)
	if p := b.w.Look.Permissions(n.dir, v.Traits); v.Inode() == nil && p.With(c) == p {
		return gofuse.OK
	} else if c.Mode == nil && !v.Attr.Has(attr.UnsetMode) { // it gets a mode with its default ACL
		c.Mode = new(p.Mode & fileattr.PermissionBits)
	}
	_, status := b.setAttr("setxattr", n, in.Pid, c, client.XattrsAny)
	if status == gofuse.OK {
		b.w.dropPathName(n)
	}
	return status
}
