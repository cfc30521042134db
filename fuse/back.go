package fuse

import (
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/errs"
)

// backFS makes the changes of under-stores with write-back that come by path nodes, and passes all
// other requests on. Each is one operation of the tree, made with a path lock as in writable.
//
// A file that was opened for writing before its under-store had write-back keeps its draft, and
// is left to writable, whose calls by path reach the tree too.
type backFS struct {
	fileSystem

	w *writable
	t *treeFS
}

// node returns the path node of an ID if its changes go to a tree; else nil.
func (b *backFS) node(id uint64) *node {
	n := b.w.table.get(id)
	if n == nil || n.removed.Load() {
		return nil
	}
	if v, _ := b.w.table.state(n); !v.back || !v.writable || b.w.table.draftAt(n.path(), false) != nil {
		return nil
	}
	return n
}

// change calls do with the tree's name for a target, whose path the caller has locked. The entry that
// it returns may be nil, and counts as asked for before the change.
func (b *backFS) change(op string, at target, do func(client.Name) (*client.Entry, error)) (*client.Entry, gofuse.Status) {
	var e *client.Entry
	asked := time.Now()
	name, err := b.t.nameOf(at)
	if err == nil {
		e, err = do(name)
	}
	if b.t.did(e); err != nil {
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
func (b *backFS) refused(op string, at target, mount uint64, err error) gofuse.Status {
	if kind := errs.KindOf(err); kind == errs.Stale || kind == errs.Invalid || kind == errs.Unsupported {
		asked := time.Now()
		e, _ := b.w.entries.Stat(b.w.req.life, at.node.path(), asked, client.StatOptions{WithTicket: true}) // else the first error counts
		if e != nil && (!e.WriteBack || e.MountID != mount) {
			b.w.table.turn(at.node, e, asked)
			return again
		}
	}
	return b.w.refused(op, at.path(), err)
}

// Lookup has an object enter the tree if the thread was sent back to write it: the kernel does not
// repeat a call twice.
func (b *backFS) Lookup(cancel <-chan struct{}, in *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	status := b.fileSystem.Lookup(cancel, in, name, out)
	if status != gofuse.OK && len(name) > maxNewName && b.node(in.NodeId) != nil { // only keys from outside are so long
		return gofuse.Status(syscall.ENAMETOOLONG)
	}
	if status != gofuse.OK || out.NodeId&treeBit != 0 || out.Mode&syscall.S_IFMT != typeFile {
		return status
	}
	if _, toWrite := b.t.sent.wants(in.Pid, name); !toWrite {
		return gofuse.OK
	}
	if n := b.node(out.NodeId); n != nil {
		if e, _ := b.adopt("open", n, in.Pid); e != nil && b.t.serves(e) { // else its OPEN fails
			b.w.table.forget(n.id, 1)
			b.t.standFile(out, e, e.Asked, in.Pid)
		}
	}
	return gofuse.OK
}

// adopt has what a node stands for enter the tree.
func (b *backFS) adopt(op string, n *node, pid uint32) (*client.Entry, gofuse.Status) {
	return b.setAttr(op, n, pid, client.AttrChange{}, client.XattrsAny)
}

// setAttr is adopt with a change of attributes.
func (b *backFS) setAttr(op string, n *node, pid uint32, c client.AttrChange, want client.XattrCondition) (*client.Entry, gofuse.Status) {
	trees := b.t.changing(pid)
	defer b.w.lockPath(pathlock.Change, target{node: n}).Unlock()
	e, status := b.change(op, target{node: n}, func(at client.Name) (*client.Entry, error) {
		return trees.SetAttrAt(b.w.req.life, at, "", c, want)
	})
	if status == gofuse.OK {
		b.learn(n.path(), e)
		b.t.entered(n, e)
	}
	return e, status
}

// learn enters what a change has left at a path.
func (b *backFS) learn(p string, e *client.Entry) {
	own := *e
	if own.Path = p; e.Dir { // a file may have other names too
		own.ValidUntil = b.w.entries.OwnUntil(p)
	}
	b.w.learn(&own)
}

// Open sends who wants to write an object to its file in the tree.
func (b *backFS) Open(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	if !writes(in.Flags) {
		return b.fileSystem.Open(cancel, in, out)
	}
	n := b.node(in.NodeId)
	if n == nil {
		return b.fileSystem.Open(cancel, in, out)
	}
	file, status := b.borrow("open", n, in.Pid)
	if status != gofuse.OK {
		return status
	}
	o, why, status := b.t.open(b.w.req.life, file, &in.Caller, in.Flags)
	if status != gofuse.OK {
		b.t.nodes.forget(file, 1)
		return status
	}
	o.borrowed = true
	b.t.borrowed.Add(1)
	b.t.handOver(o, why, out)
	return gofuse.OK
}

// borrow adopts an object that is to be written, and sends the thread back to find its tree node. One
// that returns to the path node has no name to look up, as with a file that is bind-mounted by itself.
// Unless others read the object by that node, it gets a reference to the tree node.
func (b *backFS) borrow(op string, n *node, pid uint32) (*treeNode, gofuse.Status) {
	e, status := b.adopt(op, n, pid)
	if status != gofuse.OK && status != gofuse.ENOENT {
		return nil, status
	}
	b.t.sent.add(pid, n.path(), true)
	if v, idle := b.w.table.state(n); !b.w.callers.cameBack(pid, n.path()) || !idle && v.size > 0 {
		return nil, again
	}
	if e == nil || e.Inode().Type != typeFile {
		return nil, gofuse.ENOENT
	}
	return b.t.nodes.refer(e, 0, true), gofuse.OK
}

// GetAttr shows what is written by a borrowed node.
func (b *backFS) GetAttr(cancel <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	status := b.fileSystem.GetAttr(cancel, in, out)
	if status != gofuse.OK || b.t.borrowed.Load() == 0 {
		return status
	}
	b.w.files.some(func(o *openFile) bool {
		if !o.borrowed || in.NodeId&treeBit != 0 || b.t.number(o.tree) != out.Ino {
			return false
		}
		if e := o.tree.known(); e != nil {
			b.t.fillAttr(&out.Attr, o.tree, e)
			out.SetTimeout(0)
		}
		return true
	})
	return gofuse.OK
}

func (b *backFS) SetAttr(cancel <-chan struct{}, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	n := b.node(in.NodeId)
	if n == nil {
		return b.fileSystem.SetAttr(cancel, in, out)
	}
	if o := b.t.fileOf(&in.InHeader, in.Fh); o != nil && in.Valid&gofuse.FATTR_FH != 0 {
		return b.setBorrowedAttr(o.tree, in, out)
	}
	v, _ := b.w.table.state(n)
	b.w.fillAttr(&out.Attr, n, v)
	size, resized := in.GetSize()
	switch change := changeOf(in); {
	case v.inode() == nil && isShown(change, &out.Attr) && (!resized || size == out.Size):
	case resized:
		file, status := b.borrow("truncate", n, in.Pid)
		if status != gofuse.OK {
			return status
		}
		defer b.t.nodes.forget(file, 1)
		return b.setBorrowedAttr(file, in, out)
	case !change.IsZero():
		if _, status := b.setAttr("setattr", n, in.Pid, change, client.XattrsAny); status != gofuse.OK {
			return status
		}
		b.t.dropPathName(n)
		v, _ = b.w.table.state(n)
		b.w.fillAttr(&out.Attr, n, v)
	}
	return gofuse.OK
}

func (b *backFS) setBorrowedAttr(file *treeNode, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	own := *in
	own.NodeId = file.id
	defer out.SetTimeout(0)
	return b.t.SetAttr(nil, &own, out)
}

// isShown reports whether a change sets only what programs see already.
func isShown(c client.AttrChange, a *gofuse.Attr) bool {
	is := func(set *uint32, shown uint32) bool { return set == nil || *set == shown }
	isAt := func(set *time.Time, shown time.Time) bool { return set == nil || set.Equal(shown) }
	return is(c.Mode, a.Mode&permissionBits) && is(c.UID, a.Uid) && is(c.GID, a.Gid) && isAt(c.ATime, a.AccessTime()) && isAt(c.MTime, a.ModTime())
}

func (b *backFS) SetXAttr(cancel <-chan struct{}, in *gofuse.SetXAttrIn, name string, value []byte) gofuse.Status {
	if n := b.node(in.NodeId); n != nil && isKept(name) {
		return b.setXattr(n, in.Pid, name, append([]byte{}, value...), xattrCondition(in.Flags))
	}
	return b.fileSystem.SetXAttr(cancel, in, name, value)
}

func (b *backFS) RemoveXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	if n := b.node(in.NodeId); n != nil && isKept(name) {
		return b.setXattr(n, in.Pid, name, nil, client.XattrsPresent)
	}
	return b.fileSystem.RemoveXAttr(cancel, in, name)
}

// setXattr sets an extended attribute, or with a nil value removes it.
func (b *backFS) setXattr(n *node, pid uint32, name string, value []byte, want client.XattrCondition) gofuse.Status {
	if v, _ := b.w.table.state(n); v.attr == nil && want == client.XattrsPresent {
		return gofuse.ENODATA
	}
	_, status := b.setAttr("setxattr", n, pid, client.AttrChange{Xattrs: map[string][]byte{name: value}}, want)
	if status == gofuse.ENOENT && want == client.XattrsPresent {
		return gofuse.ENODATA
	} else if status == gofuse.OK {
		b.t.dropPathName(n)
	}
	return status
}
